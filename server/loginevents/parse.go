package loginevents

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/account/directory"
	"bsmtpd/internal/textfile"
)

// Limits of a login file.
const (
	maxFileBytes = 64 << 10
	maxFileLines = 4096
	maxLineBytes = 1024
)

// lineError is an error in a line of a login file. Lines are numbered from 1.
type lineError struct {
	line int
	text string
}

func (e *lineError) Error() string { return fmt.Sprintf("line %d: %s", e.line, e.text) }

// fileEvent is an event from a login file, with its line number.
type fileEvent struct {
	line  int
	event directory.Event
}

// parseFile parses lines of the form "start LOGIN [ADDRESS]" and "stop LOGIN [ADDRESS]". It skips blank lines and
// lines that start with #. See textfile.Decode for the accepted encodings.
//
// If any line is invalid, parseFile returns no events. The error gives the line number, but quotes nothing from a
// line that does not start like an event. Such a line may be a misplaced password or token, and errors are stored
// and logged.
func parseFile(data []byte, stripRealm bool) ([]fileEvent, error) {
	data, err := textfile.Decode(data)
	if err != nil {
		return nil, err
	}
	var events []fileEvent
	n := 0
	for line := range bytes.Lines(data) {
		n++
		e, err := parseLine(line, stripRealm)
		if n > maxFileLines {
			err = fmt.Errorf("more than %d lines; split the file", maxFileLines)
		}
		if err != nil {
			return nil, &lineError{n, err.Error()}
		}
		if e.Kind != 0 {
			events = append(events, fileEvent{n, e})
		}
	}
	return events, nil
}

func parseLine(line []byte, stripRealm bool) (directory.Event, error) {
	e := directory.Event{Source: sourceFile}
	line = bytes.TrimSuffix(line, []byte("\n"))
	if len(line) > maxLineBytes {
		return e, fmt.Errorf("longer than %d bytes", maxLineBytes)
	}
	if !utf8.Valid(line) || bytes.ContainsFunc(line, func(r rune) bool { return unicode.IsControl(r) && r != '\t' }) {
		return e, fmt.Errorf("not plain text")
	}
	fields := strings.Fields(strings.Trim(textfile.Trim(string(line)), `"`)) // echo on Windows keeps the quotes
	if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
		return e, nil
	}
	kind, known := map[string]directory.EventKind{"start": directory.EventStart, "stop": directory.EventStop}[strings.ToLower(fields[0])]
	if !known || len(fields) < 2 || len(fields) > 3 {
		return e, errors.New("invalid event; expected \"start LOGIN ADDRESS\" or \"stop LOGIN\"")
	}
	if err := setUser(&e, fields[1], stripRealm); err != nil {
		return e, err
	}
	if len(fields) == 3 {
		a, err := netip.ParseAddr(fields[2])
		if err != nil || a.Zone() != "" {
			return e, fmt.Errorf("%q is not an IP address", fields[2])
		}
		e.Address = a.Unmap()
	}
	e.Kind = kind
	return e, nil
}
