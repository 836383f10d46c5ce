package attachment

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// macros are those of one document.
type macros struct {
	modules int    // that hold code
	hidden  string // what of them cannot be read, though it runs
	signs   map[Class]string
}

// maxSource is how much source of one project is read.
const maxSource = 16 << 20

// projects finds the macros (VBA) in a compound file that is a part of owner, or owner itself.
// c is OldMacros or NewMacros, by owner's format.
func (l *Look) projects(owner *file, c Class, compound []byte) error {
	s, err := openSectors(compound)
	if err != nil {
		return err
	}
	var m macros
	err = l.readProjects(s, &m)
	l.tell(owner, c, &m)
	if err == nil && s.damaged {
		err = errSectors
	}
	return err
}

// source finds the macros in the text of one module that belongs to owner.
func (l *Look) source(owner *file, c Class, module, text string) {
	var m macros
	if l.read(&m, module, text); m.modules == 0 {
		return
	}
	l.finds(owner, c, "has macros in "+module)
	l.tellSigns(owner, &m)
}

// tell notes what was found in all modules of a document.
func (l *Look) tell(owner *file, c Class, m *macros) {
	switch {
	case m.modules == 1:
		l.finds(owner, c, "has macros in 1 module")
	case m.modules > 1:
		l.finds(owner, c, fmt.Sprintf("has macros in %d modules", m.modules))
	case m.hidden != "":
		l.finds(owner, c, "has compiled macros without source code")
	}
	l.tellSigns(owner, m)
	if m.hidden != "" {
		l.finds(owner, AutoMacros, "has macros that may run automatically: "+m.hidden+" cannot be read")
	}
}

func (l *Look) tellSigns(owner *file, m *macros) {
	for _, c := range []Class{AutoMacros, SuspiciousMacros} {
		if what := m.signs[c]; what != "" {
			l.finds(owner, c, "has a macro that "+what)
		}
	}
}

// readProjects reads all projects of a compound file. Their storages are named VBA, wherever they are.
func (l *Look) readProjects(s *sectors, m *macros) error {
	return s.root.walk(func(e *entry) error {
		if !e.storage || !strings.EqualFold(e.name, "VBA") {
			return nil
		}
		return l.readProject(s, e, m)
	})
}

// readProject reads one. What its list of modules does not name is searched for source all the same.
func (l *Look) readProject(s *sectors, storage *entry, m *macros) error {
	modules, err := l.listOf(s, storage)
	if onlyLimit(err) != nil {
		return err
	}
	listed, left := err == nil, maxSource
	for _, e := range storage.holds {
		key := strings.ToLower(e.name)
		module, named := modules[key]
		if e.storage || !named && (key == "dir" || key == "_vba_project" || strings.HasPrefix(key, "__srp_")) {
			continue
		}
		packed, err := l.stream(s, e)
		if err != nil {
			return err
		}
		if !named {
			module = vba.Module{Name: e.name, Offset: vba.Find(packed)}
		}
		if len(packed) == 0 || module.Offset < 0 && listed {
			continue
		}
		text, err := vba.Source(packed, module.Offset, left)
		l.bytes += int64(len(text))
		left -= len(text)
		l.read(m, module.Name, string(text))
		if errors.Is(err, vba.ErrTooLong) {
			return exceeded(fmt.Sprintf("its macro source code is larger than %d MiB", maxSource>>20))
		}
		if err != nil || isBlank(text) { // Office runs the compiled code that stands beside it
			m.hidden = "the source of " + shownName(module.Name)
		}
		if err := l.room(); err != nil {
			return err
		}
	}
	return nil
}

// listOf are the modules that a project names, by their streams in small letters.
func (l *Look) listOf(s *sectors, storage *entry) (map[string]vba.Module, error) {
	out := map[string]vba.Module{}
	dir := storage.find("dir")
	if dir == nil {
		return out, errSectors
	}
	packed, err := l.stream(s, dir)
	if err != nil {
		return nil, err
	}
	list, err := vba.Unpack(packed, maxSource)
	modules, err2 := vba.Modules(list)
	for _, one := range modules {
		out[strings.ToLower(one.Stream)] = one
	}
	return out, errors.Join(err, err2)
}

func isBlank(text []byte) bool { return len(bytes.Trim(text, " \t\r\n\x00")) == 0 }

// stream reads one of a compound file, as far as there is something, and no more than source may have.
func (l *Look) stream(s *sectors, e *entry) ([]byte, error) {
	out, err := io.ReadAll(&counted{l, io.LimitReader(s.open(e), maxSource)})
	if onlyLimit(err) != nil {
		return nil, err
	}
	return out, nil
}

// read looks for signs in the source of a module. It breaks off when the look has no room any more.
func (l *Look) read(m *macros, module, text string) {
	code, auto, lines := false, (*sign)(nil), 0
	for line := range vba.Lines(text) {
		if lines++; (lines%1000 == 0 || len(line.Code) > 1000) && l.room() != nil {
			return
		}
		if strings.HasPrefix(line.Code, "attribute ") || strings.HasPrefix(line.Code, "option ") {
			continue
		}
		code = true
		if m.signs[AutoMacros] == "" {
			for statement := range strings.SplitSeq(line.Code, ":") {
				if auto != nil && !isEnd(statement) { // else Office has written the frame, and nobody anything into it
					m.finds(auto, module)
				}
				auto = nil
				if name := procedureOf(statement); name != "" {
					auto = autoOf(module, name)
				}
			}
		}
		if m.signs[SuspiciousMacros] == "" {
			if call := callOf(line); call != nil {
				m.finds(call, module)
			}
		}
	}
	if code {
		m.modules++
	}
}

// procedureOf is the name of the procedure that begins with a statement; empty: none does.
func procedureOf(statement string) string {
	for {
		word, rest := cutWord(statement)
		switch word {
		case "public", "private", "friend", "global", "static":
			statement = rest
		case "sub", "function":
			word, _ = cutWord(rest)
			return word
		default:
			return ""
		}
	}
}

// isEnd reports whether a statement ends a procedure.
func isEnd(statement string) bool {
	end, rest := cutWord(statement)
	what, _ := cutWord(rest)
	return end == "end" && (what == "sub" || what == "function")
}

// cutWord cuts the first word off.
func cutWord(code string) (word, rest string) {
	code = strings.TrimLeft(code, " \t")
	end := 0
	for end < len(code) && isLetter(code[end]) {
		end++
	}
	return code[:end], code[end:]
}

// finds notes the first sign of each class.
func (m *macros) finds(s *sign, module string) {
	if m.signs == nil {
		m.signs = map[Class]string{}
	}
	if m.signs[s.class] == "" {
		m.signs[s.class] = s.does + ": " + s.word + " in " + shownName(module)
	}
}
