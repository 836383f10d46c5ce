package attachment

import (
	"bytes"
	"io"
	"strings"
)

// maxHTAScan is where Windows looks for what makes a web page an application.
const maxHTAScan = 64 << 10

const htaDescription = "is an HTML application, which runs with the user's full permissions"

// isHTML knows a page by how it begins, or is called: much may stand before its first tag.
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

// inspectHTML finds pages that Windows runs as a program of their own, whatever they are called.
func (ins *Inspector) inspectHTML(f *file) error {
	text, err := io.ReadAll(io.LimitReader(f.r, maxHTAScan))
	if err != nil {
		return err
	}
	text = bytes.ReplaceAll(text, []byte{0}, nil) // UTF-16
	if bytes.Contains(bytes.ToLower(text), []byte("<hta:application")) {
		ins.report(f, HTMLApplication, htaDescription)
	}
	return nil
}
