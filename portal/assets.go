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
var staticFS embed.FS

// assets holds the static files, such as the style sheet and the script. Their URLs contain a hash of the content,
// so browsers can cache them for a year and still never use an old version with a new page.
type assets struct {
	urls   map[string]string // "style.css" → "/static/style-1f2e3d4c.css"
	byPath map[string]asset  // keyed by URL path
}

// asset is one static file.
type asset struct {
	contentType string
	data        []byte
}

var contentTypes = map[string]string{".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml"}

func loadAssets() assets {
	out := assets{map[string]string{}, map[string]asset{}}
	entries, err := staticFS.ReadDir("static")
	for _, f := range entries {
		var data []byte
		if data, err = staticFS.ReadFile("static/" + f.Name()); err != nil {
			break
		}
		sum, ext := sha256.Sum256(data), path.Ext(f.Name())
		urlPath := "/static/" + strings.TrimSuffix(f.Name(), ext) + "-" + hex.EncodeToString(sum[:6]) + ext
		out.urls[f.Name()], out.byPath[urlPath] = urlPath, asset{contentTypes[ext], data}
	}
	if err != nil {
		panic("portal: " + err.Error()) // cannot happen: the files are embedded
	}
	return out
}

func (a assets) serve(w http.ResponseWriter, r *http.Request) {
	f, ok := a.byPath[r.URL.Path]
	if !ok {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", f.contentType)
	w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	w.Write(f.data)
}

//go:embed en.txt
var englishCatalog string

//go:embed nl.txt
var dutchCatalog string

//go:embed pages
var templateFS embed.FS
