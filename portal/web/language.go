package web

import "strings"

// HasText reports whether the catalog of the user's language has an entry for key.
func (req *Request) HasText(key string) bool {
	_, ok := req.Site.Formatter(req.Lang).catalog[key]
	return ok
}

// Text returns a catalog entry in the user's language, for use outside templates. If the entry is missing, it logs
// an error and returns key; a test detects such keys.
func (req *Request) Text(key string, args ...any) string {
	s, err := req.Site.Formatter(req.Lang).translate(key, args...)
	if err != nil {
		req.Site.Log.Error("missing catalog entry", "error", err)
		return key
	}
	return s
}

// language returns the language that the user has selected, or else the browser's preferred language. The default
// is English.
func (req *Request) language() string {
	if l := req.Cookie(LangCookie); l == English || l == Dutch {
		return l
	}
	for part := range strings.SplitSeq(req.HTTP.Header.Get("Accept-Language"), ",") {
		switch l, _, _ := strings.Cut(strings.ToLower(strings.TrimSpace(part)), ";"); {
		case l == Dutch || strings.HasPrefix(l, Dutch+"-"):
			return Dutch
		case l == English || strings.HasPrefix(l, English+"-"):
			return English
		}
	}
	return English
}
