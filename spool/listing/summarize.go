package listing

import (
	"bufio"
	"compress/flate"
	"io"
	"strings"
	"sync"
)

// maxShortFieldBytes is the size of the longest field that is kept if a summary would exceed MaxBytes.
const maxShortFieldBytes = 512

// Summarizer creates summaries. It is safe for concurrent use. Create it with NewSummarizer.
type Summarizer struct {
	describe    func(body io.Reader) (Structure, error)
	compressors sync.Pool // of *flate.Writer, each of which takes about 1 MiB
}

// NewSummarizer returns a Summarizer that gets a body's IMAP structure from describe.
func NewSummarizer(describe func(body io.Reader) (Structure, error)) *Summarizer {
	return &Summarizer{describe: describe, compressors: sync.Pool{New: func() any {
		w, _ := flate.NewWriterDict(nil, flate.BestCompression, []byte(dictionary)) // fails only for an invalid level
		return w
	}}}
}

// Summarize reads a stored body and returns its summary, of at most MaxBytes. It returns nil if the body has no
// well-formed header. withPreview adds the preview that the quarantine list shows. All errors are read errors.
func (s *Summarizer) Summarize(body io.Reader, withPreview bool) ([]byte, error) {
	in := bufio.NewReader(body)
	fields, ok, err := readFields(in)
	if !ok {
		return nil, err
	}
	var header strings.Builder
	for _, f := range fields {
		header.WriteString(f.text)
	}
	var r record
	body = io.MultiReader(strings.NewReader(header.String()), in)
	if withPreview {
		if body, err = r.setPreview(body); err != nil {
			return nil, err
		}
	}
	if r.structure, err = s.describe(body); err != nil {
		return nil, err
	}
	w := s.compressors.Get().(*flate.Writer)
	defer s.compressors.Put(w)
	for _, structure := range []Structure{r.structure, {}} {
		for _, limit := range []int{maxDecodedBytes, maxShortFieldBytes} {
			fitted := r
			fitted.structure = structure
			fitted.setFields(fields, limit)
			if stored := fitted.encode(w); stored != nil {
				return stored, nil
			}
		}
	}
	return nil, nil
}

// setFields stores the listed fields of at most limit bytes, and the names of all others.
func (r *record) setFields(fields []field, limit int) {
	var offset int64
	adjacent := false
	for _, f := range fields {
		keep := f.name == "" || isListed(f.name) && len(f.text) <= limit
		switch {
		case keep && adjacent:
			r.runs[len(r.runs)-1].text += f.text
		case keep:
			r.runs = append(r.runs, run{offset, f.text})
		case isMIMEField(f.name): // parse could not tell whether PrependHeaders replaces it
			r.structure, r.preview, r.hasPreview = Structure{}, "", false
			fallthrough
		default:
			r.omitted = r.omitted.with(f.name)
		}
		offset, adjacent = offset+int64(len(f.text)), keep
	}
}
