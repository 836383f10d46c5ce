package attachment

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

// archive is the look into one file that holds others.
type archive struct {
	l    *Look
	f    *file
	told []string // why files were shut: nobody wants to read that of each
	inflater
}

// member looks at a file in the archive. size is what the archive says of its length; below 0:
// nothing. Its error is a limit.
func (a *archive) member(name string, size int64, r io.Reader) error {
	if err := a.l.says(size); err != nil {
		return err
	}
	return a.l.inner(a.f, name, size, r)
}

// shut judges a file by its name, for err keeps others from its content. Its error is a limit.
func (a *archive) shut(name string, err error) error {
	var why closed
	if errors.Is(err, errEncrypted) || errors.As(err, &why) {
		if slices.Contains(a.told, err.Error()) {
			err = io.EOF
		} else {
			a.told = append(a.told, err.Error())
		}
	}
	return a.l.inner(a.f, name, -1, broken{err})
}

// broken is content that cannot be read.
type broken struct{ err error }

func (b broken) Read([]byte) (int, error) { return 0, b.err }

// says counts how long files are as archives say it. Most of them are not unpacked to the end, so
// this is what notices a bomb.
func (l *Look) says(size int64) error {
	if size > 0 {
		l.stated += min(size, l.limits.Bytes+1)
	}
	if l.stated > l.limits.Bytes {
		return l.burst()
	}
	return nil
}

// burst is the limit for what is unpacked, when it was reached.
func (l *Look) burst() limit {
	return limit(fmt.Sprintf("it unpacks to more than %d MiB", l.limits.Bytes>>20))
}

// maxDictionary is what unpacking one file may need of memory.
const maxDictionary = 64 << 20

var errDictionary = exceeded(fmt.Sprintf("unpacking requires more than %d MiB of memory", maxDictionary>>20))

// plainName is a name as it stands in archives without a word on its characters.
func plainName(raw []byte) string {
	if utf8.Valid(raw) {
		return string(raw)
	}
	var out strings.Builder
	high := []rune(codePage437)
	for _, c := range raw {
		if c < utf8.RuneSelf {
			out.WriteByte(c)
		} else {
			out.WriteRune(high[c-utf8.RuneSelf])
		}
	}
	return out.String()
}

// codePage437 has the upper half of the characters of DOS (unicode.org/Public/MAPPINGS/VENDORS/MICSFT/PC/CP437.TXT).
const codePage437 = "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒáíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐└┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u00A0"

// onlyLimit leaves out errors that are none.
func onlyLimit(err error) error {
	var over limit
	if errors.As(err, &over) {
		return over
	}
	return nil
}
