package web

import (
	"bytes"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"

	"bsmtpd/api/wire"
)

// ParseTemplates loads the directory "pages" of sources for each language. staticURLs maps the names of static files
// to their URL paths. It panics if a template is invalid.
func (s *Site) ParseTemplates(sources fs.FS, staticURLs map[string]string) {
	s.templates = map[string]*template.Template{}
	for lang := range s.Catalogs {
		s.templates[lang] = s.parseLanguage(lang, sources, staticURLs)
	}
}

// parseLanguage reads the templates of a language. Each page is what its file defines as "main", and is known by the name of
// that file. layout.html has what stands around it, and blocks*.html parts that several use. All are one set: a copy of
// those for each page takes 25 MiB.
//
// html/template escapes by context, so users' text stays text wherever a template puts it: none may turn a string
// into HTML.
func (s *Site) parseLanguage(lang string, sources fs.FS, staticURLs map[string]string) *template.Template {
	set := template.New("").Funcs(s.Formatter(lang).funcs()).Funcs(template.FuncMap{
		"assetURL": func(name string) string { return staticURLs[name] },
	})
	entries, err := fs.ReadDir(sources, "pages")
	if err != nil {
		panic("portal: " + err.Error()) // they are in the program
	}
	for _, entry := range entries {
		template.Must(set.ParseFS(sources, "pages/"+entry.Name()))
		if name := strings.TrimSuffix(entry.Name(), path.Ext(entry.Name())); name != "layout" && !strings.HasPrefix(name, "blocks") {
			template.Must(set.AddParseTree(pagePrefix+name, set.Lookup("main").Tree))
		}
	}
	return set
}

// pagePrefix keeps the names of pages apart from those of blocks.
const pagePrefix = "page "

// Frame is what stands around a page. Each page's struct has one.
type Frame struct {
	Title   string // of the page; the provider's name comes behind it
	Current string // the entry of the menu that is lit

	Template          string // file name in pages/, without the extension
	Lang              string
	Provider          string
	Me                wire.Me
	Staff             bool // of the provider: a dark top, and dense tables
	Base              string
	Path              string // of this page, with its query
	Note              *Note
	Help              string
	ViewingAsCustomer bool // the provider's people look at a customer's pages

	Node, Version string
	At            time.Time // of the figures
	Stale         *wire.AsOf
}

func (f *Frame) frame() *Frame { return f }

// View is the data of a template: a pointer to a struct that embeds Frame.
type View interface{ frame() *Frame }

// Render answers with a page.
func (req *Request) Render(name string, p View) error {
	return req.RenderStatus(name, http.StatusOK, p)
}

// RenderStatus is show with a status, as 422 for a form that has to be corrected. The page is made before
// any of it is sent: one that breaks off half-way would look like a whole one.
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
	var b bytes.Buffer
	for _, part := range []string{"page-header", pagePrefix + name, "page-footer"} {
		if err := req.Site.templates[req.Lang].ExecuteTemplate(&b, part, p); err != nil {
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

// HidesContent reports somebody who sees no text of mail, and so neither author nor subject.
func (f *Frame) HidesContent() bool { return f.Me.Role == "helpdesk" || f.ViewingAsCustomer }

// IsOperator reports somebody who may change things.
func (f *Frame) IsOperator() bool { return f.Me.Role == "operator" }

// ContentSecurityPolicy lets a page use nothing but what comes from here, and nothing that stands in the page itself:
// whatever a stranger has written into a subject, no browser runs it.
const ContentSecurityPolicy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
