package portal

import (
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"net/http"
	"path"
	"strings"
)

//go:embed static
var static embed.FS

// files are the style sheet and the script, under names that change with what is in them: browsers
// keep them for a year, and never show a new page with an old one.
type files struct {
	names map[string]string // "style.css" → "/static/style-1f2e3d4c.css"
	parts map[string]file   // by path
}

type file struct {
	kind string
	data []byte
}

var kinds = map[string]string{".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml"}

func newFiles() files {
	out := files{map[string]string{}, map[string]file{}}
	all, err := static.ReadDir("static")
	for _, f := range all {
		var data []byte
		if data, err = static.ReadFile("static/" + f.Name()); err != nil {
			break
		}
		sum, ext := sha256.Sum256(data), path.Ext(f.Name())
		at := "/static/" + strings.TrimSuffix(f.Name(), ext) + "-" + hex.EncodeToString(sum[:6]) + ext
		out.names[f.Name()], out.parts[at] = at, file{kinds[ext], data}
	}
	if err != nil {
		panic("portal: " + err.Error()) // they are in the program
	}
	return out
}

func (s *Server) file(w http.ResponseWriter, r *http.Request) {
	f, ok := s.files.parts[r.URL.Path]
	if !ok {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", f.kind)
	w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	w.Write(f.data)
}

//go:embed en.txt
var englishText string

//go:embed nl.txt
var dutchText string

//go:embed pages
var sources embed.FS
