package endpoint

import (
	"bufio"
	"cmp"
	"encoding/json"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/api/wire"
	"bsmtpd/internal/spill"
	"bsmtpd/mail"
)

var problemType = reflect.TypeFor[wire.Problem]()

const (
	PageSize       = 200  // records read from the store before any are sent to the client
	ScanPageSize   = 5000 // page size for small records that are scanned but not sent
	flushInterval  = time.Second
	lineBufferSize = 32 << 10
)

// Streamer streams request and response bodies within the configured limits, which can change at run time.
type Streamer struct {
	Log          *slog.Logger
	MaxImport    func() mail.Size
	ReadTimeout  func() time.Duration
	WriteTimeout func() time.Duration

	Node        Node
	NewBuffer   func() *spill.Buffer // holds one imported file
	ImportSlots chan struct{}        // semaphore with capacity MaxLargeImports
}

// Stream returns a response of JSON lines, which f writes by calling emit. An error from emit means that the client
// has disconnected or lost access. An error returned by f is sent as the last line.
func (s *Streamer) Stream(f func(emit func(any) error) error) *huma.StreamResponse {
	return s.StreamFlush(func(emit func(any) error, _ func()) error { return f(emit) })
}

// StreamFlush is like Stream, but also passes f a function that flushes the buffered lines to the client.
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
			out.emit(wire.StreamFailure{Problem: ProblemOf(cmp.Or(checkRevoked(ctx.Context()), hideStoreDetails(ctx.Context(), err)))})
		}
		out.Flush()
	}}
}

// lineWriter writes buffered JSON lines to a client. The write timeout applies to each write separately.
type lineWriter struct {
	rc        *http.ResponseController
	Buf       *bufio.Writer
	encoder   *json.Encoder // writes to Buf
	timeout   func() time.Duration
	lastFlush time.Time
	err       error // the first error; nothing is written after it
}

// NewLineWriter returns a buffered writer for w that applies the write timeout to each write.
func (s *Streamer) NewLineWriter(w http.ResponseWriter) *lineWriter {
	l := &lineWriter{rc: http.NewResponseController(w), timeout: func() time.Duration { return s.WriteTimeout() }, lastFlush: time.Now()}
	l.Buf = bufio.NewWriterSize(deadlineWriter{w, l}, lineBufferSize)
	l.encoder = json.NewEncoder(l.Buf)
	l.encoder.SetEscapeHTML(false)
	return l
}

// Writer returns an unbuffered writer that applies the write timeout to each write.
func (s *Streamer) Writer(w http.ResponseWriter) io.Writer {
	return deadlineWriter{w, s.NewLineWriter(w)}
}

// deadlineWriter renews the connection's write deadline before each write.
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
		l.err = l.encoder.Encode(v)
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

// Paginate yields a sequence that it reads in pages of pageSize records, so that no database iterator stays open
// during a write to a slow client. fetch returns the records that follow after, or starts at the beginning if after
// is nil. A corrupt record is skipped and reported in *errp; any other error also ends the sequence.
func Paginate[T any](pageSize int, fetch func(after *T, errp *error) iter.Seq[T], errp *error) iter.Seq[T] {
	return func(yield func(T) bool) {
		var last *T
		var page []T // not preallocated, because most queues are short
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

// Limit yields at most n values of seq. If n is 0, there is no limit.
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

// List streams up to limit values of a sequence as JSON lines, applying convert to each. A limit of 0 means no
// limit.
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

// IsFatal reports whether err is an error other than mail.Broken. A search continues after a corrupt record.
func IsFatal(err error) bool { return err != nil && mail.KindOf(err) != mail.Broken }

// IgnoreCorrupt returns nil for mail.Broken and mail.Invalid errors, so that one corrupt record does not fail a
// whole search. It returns other errors, such as disk errors, unchanged.
func IgnoreCorrupt(err error) error {
	if mail.KindOf(err) == mail.Broken || mail.KindOf(err) == mail.Invalid {
		return nil
	}
	return err
}
