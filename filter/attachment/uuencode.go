package attachment

import (
	"bytes"
	"io"
	"regexp"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// uuencodePattern matches the begin line of a uuencoded file, with its mode and name, and the start of the first
// data line.
var uuencodePattern = regexp.MustCompile(`(?m)^begin(?:-base64)? [0-7]{3,4} [^\r\n]+\r?\n[ -` + "`" + `]`)

func isUUEncoded(f *file) bool {
	return bytes.Contains(f.head, []byte("begin")) && isText(f.head) && uuencodePattern.Match(f.head)
}

// inspectUUEncoded inspects the uuencoded files in a text by parsing it as a message with an empty header.
func (ins *Inspector) inspectUUEncoded(f *file) error {
	_, err := ins.inspectMIMEParts(f, io.MultiReader(strings.NewReader("\n"), f.r), mimeparse.Primary)
	return err
}
