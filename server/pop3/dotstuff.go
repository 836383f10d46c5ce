package pop3

import (
	"bytes"
	"io"
)

// dotStuff copies a message to w as a multiline response (RFC 1939 section 3), without the terminating dot. It
// doubles leading dots and ends an unterminated last line. It copies the header and at most the given number of
// body lines, using buf as scratch space. Errors of w must be sticky, because not every write is checked.
func dotStuff(w io.Writer, r io.Reader, buf []byte, lines int64) error {
	inHeader, blank, length := true, true, 0 // blank and length describe the current line so far
	for {
		n, err := r.Read(buf)
		for rest := buf[:n]; len(rest) > 0; {
			if length == 0 && !inHeader && lines == 0 {
				return nil
			}
			if length == 0 && rest[0] == '.' {
				io.WriteString(w, ".")
			}
			end := bytes.IndexByte(rest, '\n') + 1
			part := rest
			if end > 0 {
				part = rest[:end]
			}
			if _, err := w.Write(part); err != nil {
				return err
			}
			blank = blank && len(bytes.TrimRight(part, "\r\n")) == 0
			if rest, length = rest[len(part):], length+len(part); end == 0 {
				continue
			}
			if !inHeader {
				lines--
			}
			inHeader, blank, length = inHeader && !(blank && length <= len("\r\n")), true, 0
		}
		if err == io.EOF {
			if length > 0 {
				io.WriteString(w, "\r\n")
			}
			return nil
		}
		if err != nil {
			return err
		}
	}
}
