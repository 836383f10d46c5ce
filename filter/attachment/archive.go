package attachment

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

// archive holds the state of the inspection of one archive file.
type archive struct {
	ins      *Inspector
	f        *file
	reported []string // reasons already reported for unreadable members, to avoid repeating them
	inflater
}

// inspectMember inspects a file in the archive. size is its declared size, or negative if unknown. The error is nil
// or a limitError.
func (a *archive) inspectMember(name string, size int64, r io.Reader) error {
	if err := a.ins.addDeclaredSize(size); err != nil {
		return err
	}
	return a.ins.inspectNested(a.f, name, size, r)
}

// reportUnreadable classifies a member by its name alone, because err prevents reading its content. Encryption and
// each unreadableError are reported only once per archive. The returned error is nil or a limitError.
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

// errReader is an io.Reader that always returns err.
type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

// addDeclaredSize adds the size that an archive declares for a member to the total, and checks it against
// Limits.Bytes. Most members are not decompressed completely, so this is the check that detects a decompression
// bomb.
func (ins *Inspector) addDeclaredSize(size int64) error {
	if size > 0 {
		ins.declared += min(size, ins.limits.Bytes+1)
	}
	if ins.declared > ins.limits.Bytes {
		return ins.sizeLimitError()
	}
	return nil
}

// sizeLimitError returns the error for exceeding Limits.Bytes.
func (ins *Inspector) sizeLimitError() limitError {
	return limitError(fmt.Sprintf("it unpacks to more than %d MiB", ins.limits.Bytes>>20))
}

// maxDictionary limits the memory, in bytes, for the decompression dictionary of one file.
const maxDictionary = 64 << 20

var errDictionaryTooLarge = fileLimitError(fmt.Sprintf("unpacking requires more than %d MiB of memory", maxDictionary>>20))

// decodeFileName decodes a member name whose character set is not declared. It assumes code page 437 unless the
// name is valid UTF-8.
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

// codePage437 is the upper half of the DOS character set (unicode.org/Public/MAPPINGS/VENDORS/MICSFT/PC/CP437.TXT).
const codePage437 = "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒáíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐└┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u00A0"

// asLimitError returns the limitError in err's chain, or nil if there is none.
func asLimitError(err error) error {
	if limitErr, ok := errors.AsType[limitError](err); ok {
		return limitErr
	}
	return nil
}
