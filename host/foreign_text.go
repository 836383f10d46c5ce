package host

import (
	"strings"
	"syscall"
)

// This file reads the error text of the standard library and of pebble.

// mentionsEACCES reports whether err includes the system's "permission denied" as text, without wrapping it.
func mentionsEACCES(err error) bool { return strings.Contains(err.Error(), syscall.EACCES.Error()) }

// stripPackageNames returns the text of err without the prefixes "tls: " and "x509: ".
func stripPackageNames(err error) string {
	s := err.Error()
	for _, name := range []string{"tls: ", "x509: "} {
		s = strings.ReplaceAll(s, name, "")
	}
	return s
}

// withText returns an error that wraps err and has the given text. That is err itself if it has the text already.
func withText(err error, text string) error {
	if text == err.Error() {
		return err
	}
	return &simplifiedError{text, err}
}
