package attachment

import (
	"bytes"
	"io"
	"regexp"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// uuencodePattern is how a uuencoded file begins, with its rights and its name, and a line behind it.
var uuencodePattern = regexp.MustCompile(`(?m)^begin(?:-base64)? [0-7]{3,4} [^\r\n]+\r?\n[ -` + "`" + `]`)

func isUUEncoded(f *file) bool {
	return bytes.Contains(f.head, []byte("begin")) && isText(f.head) && uuencodePattern.Match(f.head)
}

// inspectUUEncoded looks at files in a text, which a message without a header is.
func (ins *Inspector) inspectUUEncoded(f *file) error {
	_, err := ins.inspectMIMEParts(f, io.MultiReader(strings.NewReader("\n"), f.r), mimeparse.Primary)
	return err
}
