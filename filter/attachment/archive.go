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
	ins      *Inspector
	f        *file
	reported []string // why files were shut: nobody wants to read that of each
	inflater
}

// inspectMember looks at a file in the archive. size is what the archive says of its length; below 0:
// nothing. Its error is a limit.
func (a *archive) inspectMember(name string, size int64, r io.Reader) error {
	if err := a.ins.addDeclaredSize(size); err != nil {
		return err
	}
	return a.ins.inspectNested(a.f, name, size, r)
}

// reportUnreadable judges a file by its name, for err keeps others from its content. Its error is a limit.
func (a *archive) reportUnreadable(name string, err error) error {
	var unreadable unreadableError
	if errors.Is(err, errEncrypted) || errors.As(err, &unreadable) {
		if slices.Contains(a.reported, err.Error()) {
			err = io.EOF
		} else {
			a.reported = append(a.reported, err.Error())
		}
	}
	return a.ins.inspectNested(a.f, name, -1, errReader{err})
}

// errReader is content that cannot be read.
type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

// addDeclaredSize counts how long files are as archives say it. Most of them are not unpacked to the end, so
// this is what notices a bomb.
func (ins *Inspector) addDeclaredSize(size int64) error {
	if size > 0 {
		ins.declared += min(size, ins.limits.Bytes+1)
	}
	if ins.declared > ins.limits.Bytes {
		return ins.sizeLimitError()
	}
	return nil
}

// sizeLimitError is the limit for what is unpacked, when it was reached.
func (ins *Inspector) sizeLimitError() limitError {
	return limitError(fmt.Sprintf("it unpacks to more than %d MiB", ins.limits.Bytes>>20))
}

// maxDictionary is what unpacking one file may need of memory.
const maxDictionary = 64 << 20

var errDictionaryTooLarge = fileLimitError(fmt.Sprintf("unpacking requires more than %d MiB of memory", maxDictionary>>20))

// decodeFileName is a name as it stands in archives without a word on its characters.
func decodeFileName(raw []byte) string {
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

// asLimitError leaves out errors that are none.
func asLimitError(err error) error {
	var limitErr limitError
	if errors.As(err, &limitErr) {
		return limitErr
	}
	return nil
}
