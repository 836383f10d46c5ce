package attachment

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
)

// inspectODF inspects a ZIP-based OpenDocument file, as written by LibreOffice or OpenOffice.
func (ins *Inspector) inspectODF(f *file, parts []documentPart) error {
	o := &odfDocument{ins: ins, f: f, encrypted: map[string]bool{}}
	for _, p := range parts { // read the manifest first, because it lists the encrypted parts
		if p.name == "META-INF/manifest.xml" {
			if err := o.readManifest(p); err != nil {
				return err
			}
		}
	}
	for _, p := range parts {
		if o.encrypted[p.name] {
			continue
		}
		if err := o.inspectPart(p); asLimitError(err) != nil {
			return err
		} else if errors.As(err, new(fileLimitError)) { // reported at once, so that a later error cannot hide it
			ins.reportLimit(f, "cannot be inspected: "+err.Error())
		} else if err != nil {
			o.err = err
		}
	}
	return o.finish()
}

// odfDocument accumulates the results for the parts of one OpenDocument file.
type odfDocument struct {
	ins       *Inspector
	f         *file
	encrypted map[string]bool // paths of the encrypted macro modules
	autoRun   bool            // a document event runs a macro
	err       error
}

// readManifest finds the encrypted parts, which have an encryption-data element (OpenDocument 1.2, part 3, 3.4.1,
// docs.oasis-open.org/office/v1.2). It returns errEncrypted if any of them is not a Basic module.
func (o *odfDocument) readManifest(p documentPart) error {
	r, err := p.open()
	if err != nil {
		return err
	}
	x, name := newXMLScanner(r), ""
	for x.next() {
		switch x.name {
		case "file-entry":
			name = x.attribute("full-path")
		case "encryption-data":
			if !strings.Contains("/"+name, "/Basic/") {
				return errEncrypted
			}
			o.encrypted[name] = true
		}
	}
	return x.err
}

// inspectPart inspects one part. The parts of an embedded document are in a subdirectory.
func (o *odfDocument) inspectPart(p documentPart) error {
	folder, name := "", p.name
	for _, prefix := range []string{"Basic/", "Scripts/"} {
		if i := strings.Index("/"+name, "/"+prefix); i >= 0 {
			folder, name = prefix, name[i+len(prefix):]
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
		return o.ins.inspectBasic(o.f, newXMLScanner(r))
	case folder == "Scripts/":
		return o.inspectScript(base, r)
	case base == "content.xml":
		autoRun, err := hasAutoRunEvent(newXMLScanner(r))
		o.autoRun = o.autoRun || autoRun
		return err
	case strings.HasSuffix(base, ".xml"):
		return nil
	case isProgramName(base):
		return o.ins.inspectNested(o.f, base, p.size, r)
	}
	head := make([]byte, 8)
	n, err := io.ReadFull(r, head)
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
		return err
	}
	if child := (&file{head: head[:n]}); detectProgram(child) == nil && !hasMagic(oleMagic, "PK\x03\x04")(child) {
		return nil
	}
	return o.ins.inspectNested(o.f, base, p.size, io.MultiReader(bytes.NewReader(head[:n]), r))
}

// inspectBasic inspects the Basic modules in an XML part.
func (ins *Inspector) inspectBasic(f *file, x *xmlScanner) error {
	for x.next() {
		if x.name == "module" {
			if err := ins.inspectBasicModule(f, x, x.attribute("name")); err != nil {
				return err
			}
		}
	}
	return x.err
}

// inspectBasicModule inspects the Basic source text that follows the current tag.
func (ins *Inspector) inspectBasicModule(f *file, x *xmlScanner, name string) error {
	text, err := x.readText(maxSourceSize)
	ins.inspectMacroSource(f, NewMacros, name, text)
	return err
}

// inspectScript inspects a macro in a language other than Basic.
func (o *odfDocument) inspectScript(name string, r io.Reader) error {
	if name == "parcel-descriptor.xml" { // only lists the scripts
		return nil
	}
	text, err := readAtMost(r, maxSourceSize)
	if len(bytes.TrimSpace(text)) > 0 {
		o.ins.report(o.f, NewMacros, "has macros in "+displayName(name))
		o.ins.inspectMacroSource(o.f, NewMacros, name, string(text))
	}
	return err
}

// hasAutoRunEvent reports whether a macro is bound to a document event that needs no user action. Document-level
// event listeners precede the body (OpenDocument 1.2, part 1, 3.12). The event names come from that standard and
// from LibreOffice (api.libreoffice.org, GlobalEventBroadcaster).
func hasAutoRunEvent(x *xmlScanner) (bool, error) {
	for x.next() {
		switch x.name {
		case "body":
			return false, nil
		case "event-listener":
			if isAutoRunEvent(x) {
				return true, nil
			}
		}
	}
	return false, x.err
}

func isAutoRunEvent(x *xmlScanner) bool {
	return slices.Contains([]string{"dom:load", "dom:unload", "dom:DOMFocusIn", "office:new", "office:load-finished", "office:view-created",
		"office:prepare-unload", "on-load", "on-new", "on-unload", "on-focus"}, x.attribute("event-name"))
}

// finish reports the findings that depend on several parts, and returns any saved error.
func (o *odfDocument) finish() error {
	if len(o.encrypted) > 0 { // the document still opens and runs these macros without a password
		o.ins.report(o.f, NewMacros, "has password-protected macros")
	}
	if o.autoRun && o.ins.hasFinding(o.f, NewMacros) {
		o.ins.report(o.f, AutoMacros, "has a macro that runs automatically on a document event")
	}
	return o.err
}
