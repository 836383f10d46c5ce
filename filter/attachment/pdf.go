package attachment

import (
	"bytes"
	"compress/zlib"
	"encoding/ascii85"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
)

// isPDF reports whether a file is one. Readers take it if it begins anywhere in the first 1024 bytes
// (PDF Reference 1.7, appendix H, note 13); so may a script, or a message, which others run or read.
func isPDF(f *file) bool {
	if begins("%PDF")(f) {
		return true
	}
	names := namesOf(f)
	return names.ext == "pdf" && names.program == nil && bytes.Contains(f.head[:min(len(f.head), 1024)], []byte("%PDF-"))
}

// pdf looks at the files in a PDF document, such as the XML of an invoice. Their streams always stand
// in the document as they are; what names them may be packed with other objects.
func (l *Look) pdf(f *file) error {
	if _, is := f.r.(*memory); !is && l.held+f.size > l.limits.Held {
		return largePDF(f.r)
	}
	all, err := l.all(f)
	if err != nil {
		return err
	}
	lock := lockOf(all)
	if lock != nil && lock.secret == nil {
		return errEncrypted
	}
	d := &pdfDocument{l: l, f: f, all: all, lock: lock, names: map[int]string{}}
	files, err := d.files()
	if err != nil {
		return err
	}
	for _, s := range files {
		r, err := s.open(lock)
		if err != nil {
			return err
		}
		if err := l.inner(f, d.names[s.number], -1, r); err != nil {
			return err
		}
	}
	if len(d.names) >= maxPDFNames {
		return exceeded("it lists too many files")
	}
	return nil
}

// largePDF looks at a document for which there is no room, such as the one file in a large archive. Hardly
// any has more in it than pages.
func largePDF(r io.Reader) error {
	const longest = 40 // bytes that a word may need to be seen whole
	text, kept := make([]byte, 64<<10), 0
	for {
		n, err := r.Read(text[kept:])
		seen := text[:kept+n]
		if notOnlyPages.Match(seen) {
			return exceeded("it is too large to check its embedded files")
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		kept = copy(text, seen[max(0, len(seen)-longest):])
	}
}

var notOnlyPages = regexp.MustCompile(`/E(?:mbeddedFile[^s]|F\s*<<|ncrypt\s)`)

// pdfDocument is one whose files are looked for.
type pdfDocument struct {
	l     *Look
	f     *file
	all   []byte
	lock  *pdfLock       // nil: it is not encrypted
	names map[int]string // of files, by the number of the object that holds them
}

// id is that of an object: its number, and its generation.
type id struct{ number, generation int }

// pdfStream is an object with content.
type pdfStream struct {
	id
	about  []byte // its dictionary
	packed []byte
	end    int // where it ends in the document
}

// files finds the streams that hold a file, and their names.
func (d *pdfDocument) files() (out []pdfStream, err error) {
	seen := map[int]bool{}
	err = d.streams("/EmbeddedFile", func(s pdfStream) {
		seen[s.number] = true
		out = append(out, s)
	})
	if err != nil {
		return nil, err
	}
	d.readNames(d.all, d.lock)
	if len(out) > len(d.names) {
		err = d.streams("/ObjStm", func(s pdfStream) {
			if r, err := s.open(d.lock); err == nil {
				text, _ := io.ReadAll(&counted{d.l, io.LimitReader(r, maxObjects)})
				d.readNames(text, nil)
			}
		})
	}
	for _, number := range slices.Sorted(maps.Keys(d.names)) { // those that do not say what they are
		if err != nil || seen[number] {
			continue
		}
		err = d.l.room()
		if at := bytes.Index(d.all, fmt.Appendf(nil, "\n%d 0 obj", number)); at >= 0 {
			if i := bytes.Index(d.all[at:min(len(d.all), at+64)], []byte("<<")); i >= 0 {
				if s, ok := streamAround(d.all, at+i+2); ok {
					out = append(out, s)
				}
			}
		}
	}
	return out, err
}

// streams finds those with a word in their dictionary. Its error is a limit.
func (d *pdfDocument) streams(word string, found func(pdfStream)) error {
	end := 0 // of the last one: in it may stand anything
	for at := range places(d.all, word) {
		if behind := d.all[at+len(word):]; at < end || len(behind) > 0 && behind[0] == 's' { // the list of files
			continue
		}
		if err := d.l.room(); err != nil {
			return err
		}
		if s, ok := streamAround(d.all, at); ok {
			end = s.end
			found(s)
		}
	}
	return nil
}

// maxPDFNames is how many files a document may name.
const maxPDFNames = 1000

// maxObjects is how much is read of objects that are packed together.
const maxObjects = 4 << 20

// fileOf is what says in which object a file stands.
var fileOf = regexp.MustCompile(`/EF\s*<<\s*/U?F\s+(\d+)\s+\d+\s+R`)

// fileName is its name, as a text or in hex. The one in Unicode is the last that counts.
var fileName = regexp.MustCompile(`/(UF|F)\s*(?:\(((?:\\.|[^\\)])*)\)|<([0-9A-Fa-f\s]*)>)`)

// readNames reads those that stand in a text.
func (d *pdfDocument) readNames(text []byte, lock *pdfLock) {
	for at := range places(text, "/EF") {
		m := fileOf.FindSubmatch(text[at:min(len(text), at+100)])
		if m == nil {
			continue
		}
		number, err := strconv.Atoi(string(m[1]))
		if err != nil || len(d.names) >= maxPDFNames {
			return
		}
		from, to := dictionary(text, at)
		owner := idBefore(text, from)
		for _, one := range fileName.FindAllSubmatch(text[from:to], -1) {
			name := pdfText(lock.text(owner, pdfBytes(one[2], one[3])))
			if old := d.names[number]; old == "" || string(one[1]) == "UF" && name != "" {
				d.names[number] = name
			}
		}
	}
}

// places are where a word stands in a text.
func places(text []byte, word string) func(func(int) bool) {
	return func(yield func(int) bool) {
		for at := 0; ; at += len(word) {
			i := bytes.Index(text[at:], []byte(word))
			if i < 0 {
				return
			}
			if at += i; !yield(at) {
				return
			}
		}
	}
}

// maxDictionaryText is how far a dictionary is looked for to both sides.
const maxDictionaryText = 8 << 10

// dictionary is the one that a place lies in, without its brackets.
func dictionary(text []byte, at int) (from, to int) {
	depth := 0
	for from = at; from >= 2 && from > at-maxDictionaryText; from-- {
		switch string(text[from-2 : from]) {
		case ">>":
			depth++
			from--
		case "<<":
			if depth--; depth < 0 {
				return from, dictionaryEnd(text, at)
			}
			from--
		}
	}
	return max(0, from), dictionaryEnd(text, at)
}

func dictionaryEnd(text []byte, at int) int {
	depth, to := 0, at
	for ; to+1 < min(len(text), at+maxDictionaryText); to++ {
		switch string(text[to : to+2]) {
		case "<<":
			depth++
			to++
		case ">>":
			if depth--; depth < 0 {
				return to
			}
			to++
		}
	}
	return to
}

var objectHead = regexp.MustCompile(`(\d+)\s+(\d+)\s+obj\s*<<$`)

// idBefore is that of the object whose dictionary begins there.
func idBefore(text []byte, from int) (out id) {
	if m := objectHead.FindSubmatch(text[max(0, from-40):from]); m != nil {
		out.number, _ = strconv.Atoi(string(m[1]))
		out.generation, _ = strconv.Atoi(string(m[2]))
	}
	return out
}

// streamAround is the object in whose dictionary a place lies.
func streamAround(text []byte, at int) (s pdfStream, ok bool) {
	from, to := dictionary(text, at)
	s.id, s.about = idBefore(text, from), text[from:to]
	rest := text[min(len(text), to+2):]
	i := bytes.Index(rest[:min(len(rest), 32)], []byte("stream"))
	if i < 0 {
		return s, false
	}
	rest = rest[i+len("stream"):]
	rest = bytes.TrimPrefix(bytes.TrimPrefix(rest, []byte("\r")), []byte("\n"))
	length := -1
	if m := streamLength.FindSubmatch(s.about); m != nil {
		length, _ = strconv.Atoi(string(m[1]))
	}
	if length < 0 || length > len(rest) || !bytes.HasPrefix(bytes.TrimLeft(rest[length:min(len(rest), length+20)], " \r\n"), []byte("endstream")) {
		if length = bytes.Index(rest, []byte("endstream")); length < 0 {
			length = len(rest)
		}
	}
	s.packed, s.end = rest[:length], len(text)-len(rest)+length
	return s, true
}

var (
	streamLength  = regexp.MustCompile(`/Length\s+(\d+)`)
	streamFilters = regexp.MustCompile(`/Filter\s*(\[[^\]]*\]|/\w+)`)
)

// open unpacks a stream.
func (s *pdfStream) open(lock *pdfLock) (io.Reader, error) {
	r := lock.open(s.id, bytes.NewReader(s.packed))
	m := streamFilters.FindSubmatch(s.about)
	if m == nil {
		return r, nil
	}
	for _, filter := range strings.FieldsFunc(string(m[1]), func(c rune) bool { return strings.ContainsRune("[]/ \t\r\n", c) }) {
		switch filter {
		case "FlateDecode", "Fl":
			z, err := zlib.NewReader(r)
			if err != nil {
				return nil, err
			}
			r = cutShort{z}
		case "ASCIIHexDecode", "AHx":
			r = &hexReader{t: newRichText(r), depth: 1}
		case "ASCII85Decode", "A85":
			text, _ := io.ReadAll(r)
			text, _, _ = bytes.Cut(bytes.TrimPrefix(bytes.TrimSpace(text), []byte("<~")), []byte("~"))
			r = ascii85.NewDecoder(bytes.NewReader(text))
		default:
			return nil, closed("an embedded file uses the unsupported encoding " + shown(filter, 40))
		}
	}
	return r, nil
}

// cutShort bears what PDF readers bear: a wrong sum, and a stream without an end.
type cutShort struct{ r io.Reader }

func (c cutShort) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	if errors.Is(err, zlib.ErrChecksum) || err == io.ErrUnexpectedEOF {
		err = io.EOF
	}
	return n, err
}

// pdfText is a text, in UTF-16 if it begins with a mark that says so.
func pdfText(text []byte) string {
	if !bytes.HasPrefix(text, []byte("\xFE\xFF")) {
		return plainText(text)
	}
	var units []uint16
	for text = text[2:]; len(text) >= 2; text = text[2:] {
		units = append(units, uint16(text[0])<<8|uint16(text[1]))
	}
	return string(utf16.Decode(units))
}

// pdfBytes is a string as it was meant (PDF Reference 1.7, 3.2.3).
func pdfBytes(plain, inHex []byte) (out []byte) {
	if inHex != nil {
		digits := strings.Join(strings.Fields(string(inHex)), "")
		out, _ = hex.DecodeString(digits + strings.Repeat("0", len(digits)%2))
		return out
	}
	for i := 0; i < len(plain); i++ {
		c := plain[i]
		if c != '\\' || i+1 == len(plain) {
			out = append(out, c)
			continue
		}
		i++
		switch c = plain[i]; {
		case c >= '0' && c <= '7':
			n := 0
			end := min(len(plain), i+3)
			for ; i < end && plain[i] >= '0' && plain[i] <= '7'; i++ {
				n = n*8 + int(plain[i]-'0')
			}
			i--
			out = append(out, byte(n))
		case c == '\r' && i+1 < len(plain) && plain[i+1] == '\n':
			i++
		case c == '\r' || c == '\n':
		default:
			if j := strings.IndexByte("nrtbf", c); j >= 0 {
				c = "\n\r\t\b\f"[j]
			}
			out = append(out, c)
		}
	}
	return out
}
