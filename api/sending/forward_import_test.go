package sending

import (
	"errors"
	"strings"
	"testing"

	"bsmtpd/internal/textfile"
)

func FuzzReadForwards(f *testing.F) {
	f.Add("from,to,keep\na@a.example,\"b@b.example, \"\"c d\"\"@b.example\",yes\n'@a.example,'@b.example,\n")
	f.Add("From;To\r\na@a.example\r\n\"")
	f.Fuzz(func(t *testing.T, text string) {
		for row, err := range readForwards(strings.NewReader(text), nil) {
			if lineErr := new(textfile.Error); err != nil && !errors.As(err, &lineErr) {
				t.Errorf("error without a line number: %v", err)
			}
			if err == nil && row.line < 2 {
				t.Errorf("row at line %d", row.line)
			}
		}
	})
}
