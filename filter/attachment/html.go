package attachment

import (
	"bytes"
	"io"
	"strings"
)

// maxHTAScan is how far into a web page Windows searches for the tag that makes it an HTML application.
const maxHTAScan = 64 << 10

const htaDescription = "is an HTML application, which runs with the user's full permissions"

// isHTML reports whether f is a web page. It checks the name and media type as well as the first bytes, because the
// first tag may come much later.
func isHTML(f *file) bool {
	text := f.headText(headSize)
	for _, tag := range []string{"<!doctype html", "<html", "<head", "<script", "<body", "<meta", "<hta:", "<title"} {
		if strings.Contains(text, tag) {
			return true
		}
	}
	_, ext := cutExt(f.name())
	return isText(f.head) && (f.mime == "text/html" || ext == "htm" || ext == "html")
}

// inspectHTML reports a web page that Windows would run as an HTML application, regardless of its name.
func (ins *Inspector) inspectHTML(f *file) error {
	text, err := io.ReadAll(io.LimitReader(f.r, maxHTAScan))
	if err != nil {
		return err
	}
	text = bytes.ReplaceAll(text, []byte{0}, nil) // reduce UTF-16 to ASCII
	if bytes.Contains(bytes.ToLower(text), []byte("<hta:application")) {
		ins.report(f, HTMLApplication, htaDescription)
	}
	return nil
}
