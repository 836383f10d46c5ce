package portal

import (
	"bytes"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"path"
	"strings"
	"time"

	"bsmtpd/api/wire"
)

//go:embed pages
var sources embed.FS

// parse reads the templates of a language. Each page is what its file defines as "main", and is known by the name of
// that file. layout.html has what stands around it, and blocks*.html parts that several use. All are one set: a copy of
// those for each page takes 25 MiB.
//
// html/template escapes by context, so users' text stays text wherever a template puts it: none may turn a string
// into HTML.
func (s *Server) parse(lang string) *template.Template {
	set := template.New("").Funcs(s.forms(lang).funcs()).Funcs(template.FuncMap{
		"file": func(name string) string { return s.files.names[name] },
	})
	all, err := sources.ReadDir("pages")
	if err != nil {
		panic("portal: " + err.Error()) // they are in the program
	}
	for _, one := range all {
		template.Must(set.ParseFS(sources, "pages/"+one.Name()))
		if name := strings.TrimSuffix(one.Name(), path.Ext(one.Name())); name != "layout" && !strings.HasPrefix(name, "blocks") {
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

	Template string // file name in pages/, without the extension
	Lang     string
	Provider string
	Me       wire.Me
	Staff    bool // of the provider: a dark top, and dense tables
	Base     string
	Path     string // of this page, with its query
	Note     *Note
	Help     string
	Looking  bool // the provider's people look at a customer's pages

	Node, Version string
	At            time.Time // of the figures
	Stale         *wire.AsOf
}

func (f *Frame) frame() *Frame { return f }

type framed interface{ frame() *Frame }

// show answers with a page.
func (v *visit) show(name string, p framed) error { return v.showAs(name, http.StatusOK, p) }

// showAs is show with a status, as 422 for a form that has to be corrected. The page is made before
// any of it is sent: one that breaks off half-way would look like a whole one.
func (v *visit) showAs(name string, status int, p framed) error {
	set := v.s.set.Load()
	f := p.frame()
	f.Lang, f.Provider, f.Me, f.Staff, f.Base, f.Path = v.lang, set.Name, v.me, v.isStaff() && v.base == "", v.base, v.r.URL.RequestURI()
	f.Template = name
	f.Looking = v.isStaff() && v.base != ""
	f.Node, f.Version, f.Stale = v.s.deps.Node, v.s.deps.Version, v.asOf
	if f.At.IsZero() {
		f.At = time.Now()
	}
	if f.Help = set.Help; v.lang == dutch && set.HelpNL != "" {
		f.Help = set.HelpNL
	}
	if f.Note == nil {
		f.Note = v.note()
	}
	var b bytes.Buffer
	for _, part := range []string{"above", pagePrefix + name, "below"} {
		if err := v.s.pages[v.lang].ExecuteTemplate(&b, part, p); err != nil {
			return fmt.Errorf("page %s: %w", name, err)
		}
	}
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	v.w.WriteHeader(status)
	_, err := v.w.Write(b.Bytes())
	if err != nil {
		v.s.deps.Log.Debug("cannot write portal response", "error", err)
	}
	return nil
}
