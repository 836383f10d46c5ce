package attachment

import (
	"bytes"
	"io"
	"strings"
)

// applicationWithin is where Windows looks for what makes a web page an application.
const applicationWithin = 64 << 10

const isApplication = "is an HTML application, which runs with the user's full permissions"

// isWebPage knows a page by how it begins, or is called: much may stand before its first tag.
func isWebPage(f *file) bool {
	text := f.text(headSize)
	for _, tag := range []string{"<!doctype html", "<html", "<head", "<script", "<body", "<meta", "<hta:", "<title"} {
		if strings.Contains(text, tag) {
			return true
		}
	}
	_, ext := cutExt(f.name())
	return isText(f.head) && (f.mime == "text/html" || ext == "htm" || ext == "html")
}

// webPage finds pages that Windows runs as a program of their own, whatever they are called.
func (l *Look) webPage(f *file) error {
	text, err := io.ReadAll(io.LimitReader(f.r, applicationWithin))
	if err != nil {
		return err
	}
	text = bytes.ReplaceAll(text, []byte{0}, nil) // UTF-16
	if bytes.Contains(bytes.ToLower(text), []byte("<hta:application")) {
		l.finds(f, HTMLApplication, isApplication)
	}
	return nil
}
