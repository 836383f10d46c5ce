package endpoint

import (
	"bufio"
	"cmp"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

var problemType = reflect.TypeFor[wire.Problem]()

const (
	PageSize       = 200  // rows read before any of them is written
	ScanPageSize   = 5000 // the same of small rows that are not written
	flushInterval  = time.Second
	lineBufferSize = 32 << 10
)

// Streamer streams request and response bodies within the configured limits, which can change at run time.
type Streamer struct {
	Log          *slog.Logger
	MaxImport    func() mail.Size
	ReadTimeout  func() time.Duration
	WriteTimeout func() time.Duration
}

// Stream answers with JSON lines. f writes them with emit, whose error means that
// the caller has gone; any error that f returns becomes the last line.
func (s *Streamer) Stream(f func(emit func(any) error) error) *huma.StreamResponse {
	return s.StreamFlush(func(emit func(any) error, _ func()) error { return f(emit) })
}

func (s *Streamer) StreamFlush(f func(emit func(any) error, flush func()) error) *huma.StreamResponse {
	return &huma.StreamResponse{Body: func(ctx huma.Context) {
		ctx.SetHeader("Content-Type", wire.JSONLines)
		_, w := humago.Unwrap(ctx)
		out := s.NewLineWriter(w)
		exemptFromAbort(ctx.Context())
		emit := func(v any) error {
			if err := checkRevoked(ctx.Context()); err != nil {
				return err
			}
			return out.emit(v)
		}
		if err := cmp.Or(f(emit, out.Flush), checkRevoked(ctx.Context())); err != nil && out.err == nil {
			out.emit(wire.Ending{Problem: ProblemOf(cmp.Or(checkRevoked(ctx.Context()), err))})
		}
		out.Flush()
	}}
}

// lineWriter writes JSON lines to a caller, each part within the write timeout.
type lineWriter struct {
	rc        *http.ResponseController
	Buf       *bufio.Writer
	line      []byte // the last one; its memory serves again
	timeout   func() time.Duration
	lastFlush time.Time
	err       error // the first; nothing is written after it
}

func (s *Streamer) NewLineWriter(w http.ResponseWriter) *lineWriter {
	l := &lineWriter{rc: http.NewResponseController(w), timeout: func() time.Duration { return s.WriteTimeout() }, lastFlush: time.Now()}
	l.Buf = bufio.NewWriterSize(deadlineWriter{w, l}, lineBufferSize)
	return l
}

// Writer returns an unbuffered writer that applies the write timeout to each write.
func (s *Streamer) Writer(w http.ResponseWriter) io.Writer {
	return deadlineWriter{w, s.NewLineWriter(w)}
}

type deadlineWriter struct {
	w http.ResponseWriter
	l *lineWriter
}

func (d deadlineWriter) Write(b []byte) (int, error) {
	d.l.rc.SetWriteDeadline(time.Now().Add(d.l.timeout()))
	return d.w.Write(b)
}

func (l *lineWriter) emit(v any) error {
	if l.err == nil {
		l.line, l.err = wire.AppendLine(l.line[:0], v)
	}
	if l.err == nil {
		_, l.err = l.Buf.Write(append(l.line, '\n'))
	}
	if l.err == nil && time.Since(l.lastFlush) >= flushInterval {
		l.Flush()
	}
	return l.err
}

func (l *lineWriter) Flush() {
	l.lastFlush = time.Now()
	if l.err == nil {
		l.err = l.Buf.Flush()
	}
	if l.err == nil {
		l.err = l.rc.Flush()
	}
}

// Paginate runs through a sequence in stretches: no iterator of the database stays
// open while a slow caller is written to. from gives what comes after a row; nil
// begins; rows is the length of a stretch. A broken row is passed over, and *errp
// says so at the end.
func Paginate[T any](pageSize int, fetch func(after *T, errp *error) iter.Seq[T], errp *error) iter.Seq[T] {
	return func(yield func(T) bool) {
		var last *T
		var page []T // most queues are short
		for {
			page = page[:0]
			var err error
			for v := range fetch(last, &err) {
				if page = append(page, v); len(page) == pageSize {
					break
				}
			}
			if err != nil {
				*errp = err
				if mail.KindOf(err) != mail.Broken {
					return
				}
			}
			for _, v := range page {
				if !yield(v) {
					return
				}
			}
			if len(page) < pageSize {
				return
			}
			v := page[len(page)-1]
			last = &v
		}
	}
}

// Limit ends a sequence after n rows; 0: never.
func Limit[T any](seq iter.Seq[T], n int) iter.Seq[T] {
	if n == 0 {
		return seq
	}
	return func(yield func(T) bool) {
		remaining := n
		for v := range seq {
			remaining--
			if !yield(v) || remaining == 0 {
				return
			}
		}
	}
}

// List streams a sequence, each row turned by row.
func List[T any](s *Streamer, seq func(errp *error) iter.Seq[T], limit int, convert func(T) any) *huma.StreamResponse {
	return s.Stream(func(emit func(any) error) error {
		var err error
		for v := range Limit(seq(&err), limit) {
			if werr := emit(convert(v)); werr != nil {
				return werr
			}
		}
		return err
	})
}

// IgnoreCorrupt is the error of a disk: a row that is damaged keeps nobody from looking everywhere.
func IgnoreCorrupt(err error) error {
	if mail.KindOf(err) == mail.Broken || mail.KindOf(err) == mail.Invalid {
		return nil
	}
	return err
}
