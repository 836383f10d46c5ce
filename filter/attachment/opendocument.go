package attachment

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
)

// openDocument looks at a document of LibreOffice or OpenOffice, as a ZIP file.
func (l *Look) openDocument(f *file, parts []part) error {
	o := &openParts{l: l, f: f, locked: map[string]bool{}}
	for _, one := range parts { // first, for it says what nobody can read
		if one.name == "META-INF/manifest.xml" {
			if err := o.manifest(one); err != nil {
				return err
			}
		}
	}
	for _, one := range parts {
		if o.locked[one.name] {
			continue
		}
		if err := o.part(one); onlyLimit(err) != nil {
			return err
		} else if errors.As(err, new(exceeded)) { // reported at once, so that a later error cannot hide it
			l.findsLimit(f, "cannot be inspected: "+err.Error())
		} else if err != nil {
			o.wrong = err
		}
	}
	return o.end()
}

// openParts are the parts of one document.
type openParts struct {
	l      *Look
	f      *file
	locked map[string]bool // modules of macros that are encrypted
	auto   bool            // an event of the document runs a macro
	wrong  error
}

// manifest reads which parts are encrypted: those with an element encryption-data (OpenDocument 1.2,
// part 3, 3.4.1, docs.oasis-open.org/office/v1.2).
func (o *openParts) manifest(p part) error {
	r, err := p.open()
	if err != nil {
		return err
	}
	x, name := newMarkup(r), ""
	for x.next() {
		switch x.name {
		case "file-entry":
			name = x.attribute("full-path")
		case "encryption-data":
			if !strings.Contains("/"+name, "/Basic/") {
				return errEncrypted
			}
			o.locked[name] = true
		}
	}
	return x.err
}

// part looks at one of them. Those of a document in the document stand in a folder of their own.
func (o *openParts) part(p part) error {
	folder, name := "", p.name
	for _, one := range []string{"Basic/", "Scripts/"} {
		if i := strings.Index("/"+name, "/"+one); i >= 0 {
			folder, name = one, name[i+len(one):]
			break
		}
	}
	base := name[strings.LastIndexByte(name, '/')+1:]
	if strings.HasPrefix(p.name, "Pictures/") || strings.HasPrefix(p.name, "Thumbnails/") || strings.HasSuffix(base, ".rdf") {
		return nil
	}
	r, err := p.open()
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }()
	switch {
	case folder == "Basic/":
		return o.l.basic(o.f, newMarkup(r))
	case folder == "Scripts/":
		return o.script(base, r)
	case base == "content.xml":
		found, err := hasEvents(newMarkup(r))
		o.auto = o.auto || found
		return err
	case strings.HasSuffix(base, ".xml"):
		return nil
	case namesProgram(base):
		return o.l.inner(o.f, base, p.size, r)
	}
	head := make([]byte, 8)
	n, err := io.ReadFull(r, head)
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
		return err
	}
	if in := (&file{head: head[:n]}); programOf(in) == nil && !begins(compoundFile, "PK\x03\x04")(in) {
		return nil
	}
	return o.l.inner(o.f, base, p.size, io.MultiReader(bytes.NewReader(head[:n]), r))
}

// basic reads the modules in a part, or in a document of one file.
func (l *Look) basic(f *file, x *markup) error {
	for x.next() {
		if x.name == "module" {
			if err := l.module(f, x, x.attribute("name")); err != nil {
				return err
			}
		}
	}
	return x.err
}

// module reads the source that follows a tag.
func (l *Look) module(f *file, x *markup, name string) error {
	text, err := x.text(maxSource)
	l.source(f, NewMacros, name, text)
	return err
}

// script looks at a macro in another language than Basic.
func (o *openParts) script(name string, r io.Reader) error {
	if name == "parcel-descriptor.xml" { // the list of what is there
		return nil
	}
	text, err := readAtMost(r, maxSource)
	if len(bytes.TrimSpace(text)) > 0 {
		o.l.finds(o.f, NewMacros, "has macros in "+shownName(name))
		o.l.source(o.f, NewMacros, name, string(text))
	}
	return err
}

// hasEvents reports whether something that happens to a document by itself runs a macro. Events of the
// whole document stand before its text (OpenDocument 1.2, part 1, 3.12); their names are from there
// and from LibreOffice (api.libreoffice.org, GlobalEventBroadcaster).
func hasEvents(x *markup) (bool, error) {
	for x.next() {
		switch x.name {
		case "body":
			return false, nil
		case "event-listener":
			if isOwnEvent(x) {
				return true, nil
			}
		}
	}
	return false, x.err
}

func isOwnEvent(x *markup) bool {
	return slices.Contains([]string{"dom:load", "dom:unload", "dom:DOMFocusIn", "office:new", "office:load-finished", "office:view-created",
		"office:prepare-unload", "on-load", "on-new", "on-unload", "on-focus"}, x.attribute("event-name"))
}

// end says what all parts together tell.
func (o *openParts) end() error {
	if len(o.locked) > 0 { // the document opens without a password, and its macros run without one
		o.l.finds(o.f, NewMacros, "has password-protected macros")
	}
	if o.auto && o.l.has(o.f, NewMacros) {
		o.l.finds(o.f, AutoMacros, "has a macro that runs automatically on a document event")
	}
	return o.wrong
}
