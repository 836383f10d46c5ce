package web

import (
	"bytes"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"bsmtpd/api/wire"
)

// SetTemplates selects the directory "pages" of sources as the templates. staticURLs maps the names of static files
// to their URL paths. To save memory, the templates for a language are parsed only when the first page in that
// language is rendered. An invalid template then causes a panic.
func (s *Site) SetTemplates(sources fs.FS, staticURLs map[string]string) {
	s.templates = map[string]func() *template.Template{}
	for lang := range s.Catalogs {
		s.templates[lang] = sync.OnceValue(func() *template.Template { return s.parseLanguage(lang, sources, staticURLs) })
	}
}

// parseLanguage parses the templates for one language. Each page's file defines "main", which is registered under
// the file's name. layout.html has the header and footer, and blocks*.html have shared fragments. All templates
// form one set, because a copy of the shared ones for each page would take 25 MiB.
//
// html/template escapes by context, so user input is safe anywhere in a template. No template may convert a string
// to raw HTML.
func (s *Site) parseLanguage(lang string, sources fs.FS, staticURLs map[string]string) *template.Template {
	set := template.New("").Funcs(s.Formatter(lang).funcs()).Funcs(template.FuncMap{
		"assetURL":  func(name string) string { return staticURLs[name] },
		"newFormID": NewFormID,
	})
	entries, err := fs.ReadDir(sources, "pages")
	if err != nil {
		panic("portal: " + err.Error()) // the templates are embedded in the binary
	}
	for _, entry := range entries {
		template.Must(set.ParseFS(sources, "pages/"+entry.Name()))
		if name := strings.TrimSuffix(entry.Name(), path.Ext(entry.Name())); name != "layout" && !strings.HasPrefix(name, "blocks") {
			template.Must(set.AddParseTree(pagePrefix+name, set.Lookup("main").Tree))
		}
	}
	return set
}

// pagePrefix separates the template names of pages from those of shared blocks.
const pagePrefix = "page "

// Frame is the template data of the header and footer. Every page's struct embeds it.
type Frame struct {
	Title   string // page title, to which the provider's name is appended
	Current string // the highlighted menu entry

	Template          string // file name in pages/, without the extension
	Lang              string
	Provider          string
	Me                wire.Me
	Staff             bool // use the staff layout: a dark header and dense tables
	Base              string
	Path              string // URL path and query of this page
	Note              *Note
	Help              string
	ViewingAsCustomer bool // a staff user is viewing a customer's portal

	Node, Version string
	At            time.Time // when the displayed figures were collected
	Stale         *wire.AsOf
}

func (f *Frame) frame() *Frame { return f }

// View is the data of a template: a pointer to a struct that embeds Frame.
type View interface{ frame() *Frame }

// Render responds with the named page and status 200.
func (req *Request) Render(name string, p View) error {
	return req.RenderStatus(name, http.StatusOK, p)
}

// RenderStatus is like Render with a given status, such as 422 for an invalid form. It renders the whole page
// before sending any of it, because a page cut short by an error could appear complete.
func (req *Request) RenderStatus(name string, status int, p View) error {
	settings := req.Site.Settings()
	f := p.frame()
	f.Lang, f.Provider, f.Me, f.Staff, f.Base, f.Path = req.Lang, settings.Name, req.Me, req.IsStaff() && req.Base == "", req.Base, req.HTTP.URL.RequestURI()
	f.Template = name
	f.ViewingAsCustomer = req.IsStaff() && req.Base != ""
	f.Node, f.Version, f.Stale = req.Site.Node, req.Site.Version, req.AsOf
	if f.At.IsZero() {
		f.At = time.Now()
	}
	if f.Help = settings.Help; req.Lang == Dutch && settings.HelpNL != "" {
		f.Help = settings.HelpNL
	}
	if f.Note == nil {
		f.Note = req.takeNote()
	}
	if status == http.StatusOK {
		req.MarkSubmitted(req.HTTP.PostForm.Get("once"))
	}
	var b bytes.Buffer
	for _, part := range []string{"page-header", pagePrefix + name, "page-footer"} {
		if err := req.Site.templates[req.Lang]().ExecuteTemplate(&b, part, p); err != nil {
			return fmt.Errorf("page %s: %w", name, err)
		}
	}
	req.Writer.Header().Set("Content-Type", "text/html; charset=utf-8")
	req.Writer.WriteHeader(status)
	_, err := req.Writer.Write(b.Bytes())
	if err != nil {
		req.Site.Log.Debug("cannot write portal response", "error", err)
	}
	return nil
}

// HidesContent reports whether message content, including the author and subject, is hidden from the user.
func (f *Frame) HidesContent() bool {
	return !f.Can("get-quarantined")
}

// ShowsHistorySubjects reports whether the user can see and search the subjects in the history.
func (f *Frame) ShowsHistorySubjects() bool { return f.Me.HistorySubjects && !f.HidesContent() }

// Can reports whether the user can use an API operation; see wire.Me.Can. A page offers a control only if they can.
func (f *Frame) Can(operation string) bool { return f.Me.Can(operation) }

// IsSupport reports whether the user has the support role.
func (f *Frame) IsSupport() bool { return f.Me.Role == "support" }

// ContentSecurityPolicy allows only same-origin resources, and no inline scripts or styles. Browsers therefore
// never run code that a sender has put in a subject.
const ContentSecurityPolicy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
