package attachment

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// macroSummary accumulates what is found in the macros of one document.
type macroSummary struct {
	modules    int    // number of modules that contain code
	unreadable string // describes macro code that can run but cannot be read; empty if there is none
	indicators map[Class]string
}

// maxSourceSize limits the bytes of source code read from one VBA project.
const maxSourceSize = 16 << 20

// inspectVBA reports the VBA macros in a compound file that is owner or one of its parts. c is OldMacros or
// NewMacros, depending on the format of owner.
func (ins *Inspector) inspectVBA(owner *file, c Class, compound []byte) error {
	cf, err := parseCFB(compound)
	if err != nil {
		return err
	}
	var m macroSummary
	err = ins.readProjects(cf, &m)
	ins.reportMacros(owner, c, &m)
	if err == nil && cf.damaged {
		err = errCorruptCFB
	}
	return err
}

// inspectMacroSource reports the macros in the source text of one of owner's modules.
func (ins *Inspector) inspectMacroSource(owner *file, c Class, module, text string) {
	var m macroSummary
	if ins.scanModule(&m, module, text); m.modules == 0 {
		return
	}
	ins.report(owner, c, "has macros in "+module)
	ins.reportIndicators(owner, &m)
}

// reportMacros adds the findings for all macros of a document.
func (ins *Inspector) reportMacros(owner *file, c Class, m *macroSummary) {
	switch {
	case m.modules == 1:
		ins.report(owner, c, "has macros in 1 module")
	case m.modules > 1:
		ins.report(owner, c, fmt.Sprintf("has macros in %d modules", m.modules))
	case m.unreadable != "":
		ins.report(owner, c, "has compiled macros without source code")
	}
	ins.reportIndicators(owner, m)
	if m.unreadable != "" {
		ins.report(owner, AutoMacros, "has macros that may run automatically: "+m.unreadable+" cannot be read")
	}
}

func (ins *Inspector) reportIndicators(owner *file, m *macroSummary) {
	for _, c := range []Class{AutoMacros, SuspiciousMacros} {
		if desc := m.indicators[c]; desc != "" {
			ins.report(owner, c, "has a macro that "+desc)
		}
	}
}

// readProjects scans all VBA projects in a compound file. A project is a storage named VBA at any depth.
func (ins *Inspector) readProjects(cf *cfbFile, m *macroSummary) error {
	return cf.root.walk(func(e *cfbEntry) error {
		if !e.isStorage || !strings.EqualFold(e.name, "VBA") {
			return nil
		}
		return ins.readProject(cf, e, m)
	})
}

// readProject scans the modules of one VBA project. Streams missing from the module list are also searched for
// source code.
func (ins *Inspector) readProject(cf *cfbFile, storage *cfbEntry, m *macroSummary) error {
	modules, err := ins.listModules(cf, storage)
	if asLimitError(err) != nil {
		return err
	}
	listed, remaining := err == nil, maxSourceSize
	for _, e := range storage.children {
		key := strings.ToLower(e.name)
		module, named := modules[key]
		if e.isStorage || !named && (key == "dir" || key == "_vba_project" || strings.HasPrefix(key, "__srp_")) {
			continue
		}
		compressed, err := ins.readStream(cf, e)
		if err != nil {
			return err
		}
		if !named {
			module = vba.Module{Name: e.name, Offset: vba.FindSource(compressed)}
		}
		if len(compressed) == 0 || module.Offset < 0 && listed {
			continue
		}
		text, err := vba.ExtractSource(compressed, module.Offset, remaining)
		ins.bytes += int64(len(text))
		remaining -= len(text)
		ins.scanModule(m, module.Name, string(text))
		if errors.Is(err, vba.ErrTooLong) {
			return fileLimitError(fmt.Sprintf("its macro source code is larger than %d MiB", maxSourceSize>>20))
		}
		if err != nil || isBlank(text) { // Office still runs the module's compiled code
			m.unreadable = "the source of " + displayName(module.Name)
		}
		if err := ins.checkLimits(); err != nil {
			return err
		}
	}
	return nil
}

// listModules returns the modules listed in a project's dir stream, keyed by their lower-case stream name.
func (ins *Inspector) listModules(cf *cfbFile, storage *cfbEntry) (map[string]vba.Module, error) {
	out := map[string]vba.Module{}
	dir := storage.find("dir")
	if dir == nil {
		return out, errCorruptCFB
	}
	compressed, err := ins.readStream(cf, dir)
	if err != nil {
		return nil, err
	}
	list, err := vba.Decompress(compressed, maxSourceSize)
	modules, err2 := vba.ParseModules(list)
	for _, module := range modules {
		out[strings.ToLower(module.Stream)] = module
	}
	return out, errors.Join(err, err2)
}

func isBlank(text []byte) bool { return len(bytes.Trim(text, " \t\r\n\x00")) == 0 }

// readStream returns the readable part of a stream, up to maxSourceSize bytes. The error is nil or a limitError.
func (ins *Inspector) readStream(cf *cfbFile, e *cfbEntry) ([]byte, error) {
	out, err := io.ReadAll(&meteredReader{ins, io.LimitReader(cf.open(e), maxSourceSize)})
	if asLimitError(err) != nil {
		return nil, err
	}
	return out, nil
}

// scanModule scans the source of a module for indicators. It stops early if a limit is exceeded.
func (ins *Inspector) scanModule(m *macroSummary, module, text string) {
	hasCode, autoRun, lines := false, (*indicator)(nil), 0
	for line := range vba.Lines(text) {
		if lines++; (lines%1000 == 0 || len(line.Code) > 1000) && ins.checkLimits() != nil {
			return
		}
		if strings.HasPrefix(line.Code, "attribute ") || strings.HasPrefix(line.Code, "option ") {
			continue
		}
		hasCode = true
		if m.indicators[AutoMacros] == "" {
			for statement := range strings.SplitSeq(line.Code, ":") {
				if autoRun != nil && !isProcedureEnd(statement) { // ignore the empty stubs that Office generates
					m.addIndicator(autoRun, module)
				}
				autoRun = nil
				if name := procedureName(statement); name != "" {
					autoRun = matchAutoRun(module, name)
				}
			}
		}
		if m.indicators[SuspiciousMacros] == "" {
			if call := matchCall(line); call != nil {
				m.addIndicator(call, module)
			}
		}
	}
	if hasCode {
		m.modules++
	}
}

// procedureName returns the name of the procedure that statement declares, or "" if it declares none.
func procedureName(statement string) string {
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

// isProcedureEnd reports whether a statement ends a procedure.
func isProcedureEnd(statement string) bool {
	end, rest := cutWord(statement)
	keyword, _ := cutWord(rest)
	return end == "end" && (keyword == "sub" || keyword == "function")
}

// cutWord splits code after its leading identifier, skipping any blanks before it.
func cutWord(code string) (word, rest string) {
	code = strings.TrimLeft(code, " \t")
	end := 0
	for end < len(code) && isIdentChar(code[end]) {
		end++
	}
	return code[:end], code[end:]
}

// addIndicator records ind if it is the first indicator of its class.
func (m *macroSummary) addIndicator(ind *indicator, module string) {
	if m.indicators == nil {
		m.indicators = map[Class]string{}
	}
	if m.indicators[ind.class] == "" {
		m.indicators[ind.class] = ind.behavior + ": " + ind.keyword + " in " + displayName(module)
	}
}
