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

// isPDF reports whether f is a PDF document. Viewers accept the signature anywhere in the first 1024 bytes (PDF
// Reference 1.7, appendix H, note 13). A script or message may contain it there too, so a signature that is not at
// the start counts only with the extension .pdf.
func isPDF(f *file) bool {
	if hasMagic("%PDF")(f) {
		return true
	}
	names := analyzeNames(f)
	return names.ext == "pdf" && names.program == nil && bytes.Contains(f.head[:min(len(f.head), 1024)], []byte("%PDF-"))
}

// inspectPDF inspects the files embedded in a PDF document, such as the XML of an invoice. Their streams are always
// top-level objects, but the dictionaries that name them may be compressed in object streams.
func (ins *Inspector) inspectPDF(f *file) error {
	if _, ok := f.r.(*memReader); !ok && ins.buffered+f.size > ins.limits.Memory {
		return scanLargePDF(f.r)
	}
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	enc := findPDFEncryption(data)
	if enc != nil && enc.fileKey == nil {
		return errEncrypted
	}
	d := &pdfDocument{ins: ins, f: f, data: data, enc: enc, names: map[int]string{}}
	files, err := d.embeddedFiles()
	if err != nil {
		return err
	}
	for _, s := range files {
		r, err := s.open(enc)
		if err != nil {
			return err
		}
		if err := ins.inspectNested(f, d.names[s.number], -1, r); err != nil {
			return err
		}
	}
	if len(d.names) >= maxPDFNames {
		return fileLimitError("it lists too many files")
	}
	return nil
}

// scanLargePDF scans a document that does not fit in the memory limit, such as the only file in a large archive. It
// returns a fileLimitError only if the document has embedded files or encryption, which is rare.
func scanLargePDF(r io.Reader) error {
	const overlap = 40 // bytes kept between reads, so that no keyword is split
	buf, kept := make([]byte, 64<<10), 0
	for {
		n, err := r.Read(buf[kept:])
		window := buf[:kept+n]
		if pdfEmbedOrEncryptPattern.Match(window) {
			return fileLimitError("it is too large to check its embedded files")
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		kept = copy(buf, window[max(0, len(window)-overlap):])
	}
}

var pdfEmbedOrEncryptPattern = regexp.MustCompile(`/E(?:mbeddedFile[^s]|F\s*<<|ncrypt\s)`)

// pdfDocument holds the state of the search for embedded files in a PDF document.
type pdfDocument struct {
	ins   *Inspector
	f     *file
	data  []byte
	enc   *pdfEncryption // nil if the document is not encrypted
	names map[int]string // file names, by the object number of their stream
}

// pdfObjectID identifies a PDF object by its object number and generation number.
type pdfObjectID struct{ number, generation int }

// pdfStream is a PDF stream object.
type pdfStream struct {
	pdfObjectID
	dict []byte // the stream dictionary
	raw  []byte
	end  int // offset of the end of raw in the document
}

// embeddedFiles returns the streams of the embedded files, and records their names in d.names.
func (d *pdfDocument) embeddedFiles() (out []pdfStream, err error) {
	seen := map[int]bool{}
	err = d.forEachStream("/EmbeddedFile", func(s pdfStream) {
		seen[s.number] = true
		out = append(out, s)
	})
	if err != nil {
		return nil, err
	}
	d.readNames(d.data, d.enc)
	if len(out) > len(d.names) {
		err = d.forEachStream("/ObjStm", func(s pdfStream) {
			if r, err := s.open(d.enc); err == nil {
				text, _ := io.ReadAll(&meteredReader{d.ins, io.LimitReader(r, maxObjectStreamSize)})
				d.readNames(text, nil)
			}
		})
	}
	for _, number := range slices.Sorted(maps.Keys(d.names)) { // add named streams that lack the /EmbeddedFile type
		if err != nil || seen[number] {
			continue
		}
		err = d.ins.checkLimits()
		if off := bytes.Index(d.data, fmt.Appendf(nil, "\n%d 0 obj", number)); off >= 0 {
			if i := bytes.Index(d.data[off:min(len(d.data), off+64)], []byte("<<")); i >= 0 {
				if s, ok := pdfStreamAt(d.data, off+i+2); ok {
					out = append(out, s)
				}
			}
		}
	}
	return out, err
}

// forEachStream calls fn for each stream whose dictionary contains keyword. The error is nil or a limitError.
func (d *pdfDocument) forEachStream(keyword string, fn func(pdfStream)) error {
	end := 0 // end of the previous stream, whose data may contain false matches
	for off := range indexAll(d.data, keyword) {
		// Skip matches inside the previous stream, and /EmbeddedFiles, which is the list of files.
		if after := d.data[off+len(keyword):]; off < end || len(after) > 0 && after[0] == 's' {
			continue
		}
		if err := d.ins.checkLimits(); err != nil {
			return err
		}
		if s, ok := pdfStreamAt(d.data, off); ok {
			end = s.end
			fn(s)
		}
	}
	return nil
}

// maxPDFNames limits the number of file names in a document.
const maxPDFNames = 1000

// maxObjectStreamSize limits the decompressed bytes read from an object stream.
const maxObjectStreamSize = 4 << 20

// pdfFileRefPattern matches the reference from a file specification to the stream of its embedded file.
var pdfFileRefPattern = regexp.MustCompile(`/EF\s*<<\s*/U?F\s+(\d+)\s+\d+\s+R`)

// pdfFileNamePattern matches a file name as a literal or hexadecimal string. The Unicode name /UF takes precedence
// over /F.
var pdfFileNamePattern = regexp.MustCompile(`/(UF|F)\s*(?:\(((?:\\.|[^\\)])*)\)|<([0-9A-Fa-f\s]*)>)`)

// readNames adds the names of the file specifications in text to d.names.
func (d *pdfDocument) readNames(text []byte, enc *pdfEncryption) {
	for off := range indexAll(text, "/EF") {
		m := pdfFileRefPattern.FindSubmatch(text[off:min(len(text), off+100)])
		if m == nil {
			continue
		}
		number, err := strconv.Atoi(string(m[1]))
		if err != nil || len(d.names) >= maxPDFNames {
			return
		}
		from, to := pdfDictBounds(text, off)
		owner := pdfObjectIDBefore(text, from)
		for _, match := range pdfFileNamePattern.FindAllSubmatch(text[from:to], -1) {
			name := decodePDFText(enc.decryptString(owner, decodePDFString(match[2], match[3])))
			if old := d.names[number]; old == "" || string(match[1]) == "UF" && name != "" {
				d.names[number] = name
			}
		}
	}
}

// indexAll returns an iterator over the offsets of keyword in text.
func indexAll(text []byte, keyword string) func(func(int) bool) {
	return func(yield func(int) bool) {
		for off := 0; ; off += len(keyword) {
			i := bytes.Index(text[off:], []byte(keyword))
			if i < 0 {
				return
			}
			if off += i; !yield(off) {
				return
			}
		}
	}
}

// maxPDFDictSize limits the search for a dictionary's delimiters, in bytes in each direction.
const maxPDFDictSize = 8 << 10

// pdfDictBounds returns the bounds of the dictionary that contains offset off, excluding its delimiters.
func pdfDictBounds(text []byte, off int) (from, to int) {
	depth := 0
	for from = off; from >= 2 && from > off-maxPDFDictSize; from-- {
		switch string(text[from-2 : from]) {
		case ">>":
			depth++
			from--
		case "<<":
			if depth--; depth < 0 {
				return from, pdfDictEnd(text, off)
			}
			from--
		}
	}
	return max(0, from), pdfDictEnd(text, off)
}

func pdfDictEnd(text []byte, off int) int {
	depth, to := 0, off
	for ; to+1 < min(len(text), off+maxPDFDictSize); to++ {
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

var pdfObjectHeaderPattern = regexp.MustCompile(`(\d+)\s+(\d+)\s+obj\s*<<$`)

// pdfObjectIDBefore returns the ID of the object whose dictionary content starts at from, or the zero ID if there
// is none.
func pdfObjectIDBefore(text []byte, from int) (out pdfObjectID) {
	if m := pdfObjectHeaderPattern.FindSubmatch(text[max(0, from-40):from]); m != nil {
		out.number, _ = strconv.Atoi(string(m[1]))
		out.generation, _ = strconv.Atoi(string(m[2]))
	}
	return out
}

// pdfStreamAt returns the stream whose dictionary contains offset off.
func pdfStreamAt(text []byte, off int) (s pdfStream, ok bool) {
	from, to := pdfDictBounds(text, off)
	s.pdfObjectID, s.dict = pdfObjectIDBefore(text, from), text[from:to]
	rest := text[min(len(text), to+2):]
	i := bytes.Index(rest[:min(len(rest), 32)], []byte("stream"))
	if i < 0 {
		return s, false
	}
	rest = rest[i+len("stream"):]
	rest = bytes.TrimPrefix(bytes.TrimPrefix(rest, []byte("\r")), []byte("\n"))
	length := -1
	if m := pdfLengthPattern.FindSubmatch(s.dict); m != nil {
		length, _ = strconv.Atoi(string(m[1]))
	}
	if length < 0 || length > len(rest) || !bytes.HasPrefix(bytes.TrimLeft(rest[length:min(len(rest), length+20)], " \r\n"), []byte("endstream")) {
		if length = bytes.Index(rest, []byte("endstream")); length < 0 {
			length = len(rest)
		}
	}
	s.raw, s.end = rest[:length], len(text)-len(rest)+length
	return s, true
}

var (
	pdfLengthPattern = regexp.MustCompile(`/Length\s+(\d+)`)
	pdfFilterPattern = regexp.MustCompile(`/Filter\s*(\[[^\]]*\]|/\w+)`)
)

// open returns a reader for the decrypted and decoded content of s.
func (s *pdfStream) open(enc *pdfEncryption) (io.Reader, error) {
	r := enc.decryptStream(s.pdfObjectID, bytes.NewReader(s.raw))
	m := pdfFilterPattern.FindSubmatch(s.dict)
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
			r = lenientZlibReader{z}
		case "ASCIIHexDecode", "AHx":
			r = &hexReader{s: newRTFScanner(r), depth: 1}
		case "ASCII85Decode", "A85":
			text, _ := io.ReadAll(r)
			text, _, _ = bytes.Cut(bytes.TrimPrefix(bytes.TrimSpace(text), []byte("<~")), []byte("~"))
			r = ascii85.NewDecoder(bytes.NewReader(text))
		default:
			return nil, unreadableError("an embedded file uses the unsupported encoding " + sanitizeText(filter, 40))
		}
	}
	return r, nil
}

// lenientZlibReader ignores a wrong checksum and a truncated stream, as PDF viewers do.
type lenientZlibReader struct{ r io.Reader }

func (z lenientZlibReader) Read(b []byte) (int, error) {
	n, err := z.r.Read(b)
	if errors.Is(err, zlib.ErrChecksum) || err == io.ErrUnexpectedEOF {
		err = io.EOF
	}
	return n, err
}

// decodePDFText decodes a PDF text string, which is UTF-16 if it starts with a byte order mark.
func decodePDFText(text []byte) string {
	if !bytes.HasPrefix(text, []byte("\xFE\xFF")) {
		return decodeCString(text)
	}
	var units []uint16
	for text = text[2:]; len(text) >= 2; text = text[2:] {
		units = append(units, uint16(text[0])<<8|uint16(text[1]))
	}
	return string(utf16.Decode(units))
}

// decodePDFString decodes a hexadecimal string or, if hexText is nil, the escapes in a literal string (PDF
// Reference 1.7, 3.2.3).
func decodePDFString(literal, hexText []byte) (out []byte) {
	if hexText != nil {
		digits := strings.Join(strings.Fields(string(hexText)), "")
		out, _ = hex.DecodeString(digits + strings.Repeat("0", len(digits)%2))
		return out
	}
	for i := 0; i < len(literal); i++ {
		c := literal[i]
		if c != '\\' || i+1 == len(literal) {
			out = append(out, c)
			continue
		}
		i++
		switch c = literal[i]; {
		case c >= '0' && c <= '7':
			n := 0
			end := min(len(literal), i+3)
			for ; i < end && literal[i] >= '0' && literal[i] <= '7'; i++ {
				n = n*8 + int(literal[i]-'0')
			}
			i--
			out = append(out, byte(n))
		case c == '\r' && i+1 < len(literal) && literal[i+1] == '\n':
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
