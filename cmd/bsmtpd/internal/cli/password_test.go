package cli

import (
	"strings"
	"testing"
)

func TestReadPasswordAcceptsWindowsFiles(t *testing.T) {
	for name, file := range map[string]string{
		"CRLF":                 "pé\r\nmore\r\n",
		"UTF-8 with BOM":       "\xef\xbb\xbfpé\r\n",
		"UTF-16LE":             "\xff\xfep\x00\xe9\x00\r\x00\n\x00x\x00",
		"UTF-16BE, no newline": "\xfe\xff\x00p\x00\xe9",
	} {
		if got, err := ReadPassword(strings.NewReader(file)); got != "pé" || err != nil {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}
