package accountcmd

import (
	"strings"
	"testing"

	"bsmtpd/cmd/bsmtpd/internal/cli"
)

func TestACAFileMayBeUTF16(t *testing.T) {
	const text = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
	units := strings.Join(strings.Split(text, ""), "\x00")
	for name, file := range map[string]string{"UTF-8": "\ufeff" + text, "UTF-16LE": "\xff\xfe" + units + "\x00", "UTF-16BE": "\xfe\xff\x00" + units} {
		var a cli.App
		a.In = strings.NewReader(file)
		if got, err := readCAFile(&a, "-"); got != text || err != nil {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}
