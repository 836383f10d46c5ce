package attachment

import (
	"bytes"
	"io"
	"regexp"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// unixBegin is how a uuencoded file begins, with its rights and its name, and a line behind it.
var unixBegin = regexp.MustCompile(`(?m)^begin(?:-base64)? [0-7]{3,4} [^\r\n]+\r?\n[ -` + "`" + `]`)

func isUnixText(f *file) bool {
	return bytes.Contains(f.head, []byte("begin")) && isText(f.head) && unixBegin.Match(f.head)
}

// unixText looks at files in a text, which a message without a header is.
func (l *Look) unixText(f *file) error {
	_, err := l.attachments(f, io.MultiReader(strings.NewReader("\n"), f.r), mimeparse.Primary)
	return err
}
