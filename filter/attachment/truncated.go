package attachment

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// A bounce or report often returns only the start of the original message, so a truncated file in it is not a
// finding (see Attachment.Returned). Anybody can forge a bounce. What remains of the file is therefore still
// inspected, and other damage is still reported.

// truncatedOr returns errTruncated for a returned attachment, and otherwise err. Parsers use it when they need data
// that is beyond the end of the file.
func (ins *Inspector) truncatedOr(err error) error {
	if ins.returned {
		return errTruncated
	}
	return err
}

// isExpectedTruncation reports whether err only means that a returned attachment ends early. It does not match
// wrapped errors; see readAheadReader.
func (ins *Inspector) isExpectedTruncation(err error) bool {
	return ins.returned && err == errTruncated
}

// readAheadReader wraps the error for truncated data, so that it is always a finding. Some libraries, such
// as the one for LZMA, discard the content that precedes the error, but an archiver may extract it.
type readAheadReader struct{ r io.Reader }

func (l readAheadReader) Read(b []byte) (int, error) {
	n, err := l.r.Read(b)
	if err == io.ErrUnexpectedEOF {
		err = fmt.Errorf("content was discarded: %w", errTruncated)
	}
	return n, err
}

// explainCFBError passes err through truncatedOr if the missing end of a compound file accounts for it. Macros
// that cannot be read remain a finding.
func (ins *Inspector) explainCFBError(cf *cfbFile, err error) error {
	if err == nil || !cf.truncated || cf.hasLoop || cf.root != nil && hasVBAStorage(cf.root) || !isShortRead(err) {
		return err
	}
	return ins.truncatedOr(err)
}

func hasVBAStorage(e *cfbEntry) bool {
	return strings.Contains(strings.ToLower(e.name), "vba") || slices.ContainsFunc(e.children, hasVBAStorage)
}

// isShortRead reports whether err, or each error joined in it, can result from missing sectors.
func isShortRead(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return !slices.ContainsFunc(joined.Unwrap(), func(e error) bool { return !isShortRead(e) })
	}
	return err == errCorruptCFB || err == errTruncated || errors.Is(err, io.ErrUnexpectedEOF)
}
