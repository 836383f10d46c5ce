package worker

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"sync"
	"time"

	"bsmtpd/filter/attachment"
)

// Most of a cell's memory. Libraries take it without asking package attachment's limits.
const (
	softMemory = 192 << 20 // from here on Go works hard to stay below
	maxMemory  = 256 << 20 // a file that needs more is Closed
	HardMemory = 384 << 20 // the system gives no more: the process ends
)

// What a cell does beside the files.
const (
	watchEvery = 20 * time.Millisecond
	idleAfter  = 500 * time.Millisecond
	idleMemory = 24 << 20 // an idle cell that has more gives it back
)

// Process is what a cell knows of the process that it is.
type Process struct {
	In      io.ReadCloser // from the server
	Out     io.Writer
	Refused []string             // of its confinement, by the system
	Spent   func() time.Duration // of the processor, since it began
	Alone   func() bool          // the server has ended
}

// Serve looks into files until there is no input any more, or until a file has taken too much. The
// process must end then: some library may still be at that file.
func Serve(p Process) error { return serve(p, attachment.Usual(), (*attachment.Look).Open) }

// opener is package attachment's, but in tests.
type opener func(*attachment.Look, attachment.Attachment, int64, io.Reader)

func serve(p Process, limits attachment.Limits, open opener) error {
	debug.SetMemoryLimit(softMemory)
	w := &worker{p: p, into: open, in: bufio.NewReaderSize(p.In, maxPiece), ended: make(chan error, 1), limits: limits}
	w.clock = time.AfterFunc(time.Hour, w.watch)
	defer w.clock.Stop()
	if err := sendLetter(p.Out, isHello, hello{p.Refused}); err != nil {
		return err
	}
	go func() { w.end(w.run()) }()
	return <-w.ended
}

// worker looks into the files of one message after the other.
type worker struct {
	p      Process
	into   opener
	in     *bufio.Reader
	limits attachment.Limits
	look   *attachment.Look // at the message
	told   int              // of its findings
	clock  *time.Timer      // calls watch
	ended  chan error

	mu     sync.Mutex // guards what follows, and p.Out
	at     *header    // the file that is looked into; nil: none
	began  time.Duration
	most   time.Duration        // that the message may take
	memory int64                // most that the message has used
	found  []attachment.Finding // in the file, as far as is known
}

func (w *worker) end(err error) {
	select {
	case w.ended <- err:
	default:
	}
}

func (w *worker) run() error {
	idle := time.AfterFunc(time.Hour, func() {
		if memoryNow() > idleMemory {
			debug.FreeOSMemory()
		}
	})
	defer idle.Stop()
	for {
		var h header
		if err := readLetter(w.in, isFile, &h); err != nil {
			if err == io.EOF {
				return nil
			}
			return err
		}
		idle.Stop()
		if err := w.open(&h); err != nil {
			return err
		}
		idle.Reset(idleAfter)
	}
}

// open looks into a file, reads it to its end, and answers.
func (w *worker) open(h *header) error {
	if h.First || w.look == nil {
		w.begin()
	}
	w.mu.Lock()
	w.at, w.found = h, nil
	w.most += attachment.TimeFor(h.Size)
	w.mu.Unlock()
	w.clock.Reset(watchEvery)
	c := &content{r: w.in}
	w.into(w.look, h.Attachment, h.Size, c)
	_, err := io.Copy(io.Discard, c)
	w.clock.Stop()
	if errors.Is(err, errLost) {
		return err
	}
	w.note()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.at == nil { // watch has answered
		return errLost
	}
	w.at = nil
	w.told = len(w.look.Findings())
	return w.answer(w.found, "")
}

// begin begins a message.
func (w *worker) begin() {
	w.mu.Lock()
	w.began, w.most, w.memory = w.p.Spent(), w.limits.Time, 0
	w.mu.Unlock()
	l := w.limits
	l.Spent = func() time.Duration {
		w.note()
		return w.spent()
	}
	w.look, w.told = attachment.Begin(l), 0
}

func (w *worker) spent() time.Duration { return w.p.Spent() - w.began }

// note keeps what was found for the case that the file must be given up. inside calls it, by the
// limit for time, whenever it reads.
func (w *worker) note() {
	if found := w.look.Findings()[w.told:]; len(found) != len(w.found) {
		w.mu.Lock()
		w.found = found
		w.mu.Unlock()
	}
}

// answer says what was found; w.mu is held.
func (w *worker) answer(found []attachment.Finding, ends string) error {
	w.memory = max(w.memory, memoryNow())
	return sendLetter(w.p.Out, isAnswer, answer{Found: found, Spent: int64(w.spent()), Memory: w.memory, Ends: ends})
}

// watch looks now and then whether a file takes too much. If so it answers for it, and ends all.
func (w *worker) watch() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.at == nil {
		return
	}
	if w.p.Alone() {
		w.end(errLost)
		return
	}
	now, why := memoryNow(), ""
	w.memory = max(w.memory, now)
	switch {
	case now > maxMemory:
		why = fmt.Sprintf("inspection requires more than %d MiB of memory", maxMemory>>20)
	case w.spent() > w.most*3/2: // inside, which ends most looks in good order, was not asked
		why = fmt.Sprintf("inspection takes more than %s", w.most.Round(time.Second/10))
	default:
		w.clock.Reset(watchEvery)
		return
	}
	found := append(slices.Clip(w.found), attachment.NotOpened(w.at.Attachment, "cannot be inspected: "+why))
	w.at = nil
	w.p.In.Close() // the server may be writing still; now it reads
	w.end(w.answer(found, why))
}

// memoryNow is what Go has from the system.
func memoryNow() int64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64() - s[1].Value.Uint64())
}
