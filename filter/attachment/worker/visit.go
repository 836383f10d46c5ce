package worker

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"bsmtpd/filter/attachment"
)

// maxWait is how long a message may keep a cell, by the clock. Files are bounded by the time of a
// processor: this is for a machine on which nothing goes on, and then the message is not at fault.
const maxWait = 3 * time.Minute

// What a message may cost in cells that die at its files.
const (
	maxDeaths     = 6 // then the rest of its files stays closed
	maxFileDeaths = 2 // then this one does
)

var errSlow = fmt.Errorf("attachment inspection worker timed out after %s", maxWait)

var errDied = errors.New("attachment inspection worker exited unexpectedly")

// process is a cell as the server sees it.
type process struct {
	io.ReadWriteCloser
	r        *bufio.Reader
	buf      []byte
	messages int
	memory   int64 // most that the last message used
}

// begin starts a cell and waits until it says hello.
func begin(ctx context.Context, start func() (io.ReadWriteCloser, error)) (*process, hello, error) {
	var h hello
	rw, err := start()
	if err != nil {
		return nil, h, err
	}
	c := &process{ReadWriteCloser: rw, r: bufio.NewReader(rw), buf: make([]byte, headSize+maxPiece+headSize)}
	keep := context.AfterFunc(ctx, func() { c.Close() })
	err = readLetter(c.r, isHello, &h)
	if !keep() || err != nil {
		return nil, h, errors.Join(context.Cause(ctx), err, c.Close())
	}
	return c, h, nil
}

// look has a file looked into.
func (c *process) look(f File, first bool) (a answer, err error) {
	err = sendLetter(c, isFile, header{short(f.Attachment), f.Size, first})
	if err == nil {
		err = sendContent(c, f.Content, c.buf)
	}
	// If not all was taken, there may be an answer that says why.
	rerr := readLetter(c.r, isAnswer, &a)
	if rerr == nil && a.Ends != "" {
		err = nil
	}
	return a, errors.Join(err, rerr)
}

// visit is one message's.
type visit struct {
	pool   *Pool
	ctx    context.Context
	cancel context.CancelFunc // nil: it is not its turn yet
	cell   *process           // nil: none
	keep   func() bool        // the cell does not end with ctx any more; false: it has
	blind  error
	deaths map[int]int // of cells, by the file at which they were
	died   int         // all of them
	last   int         // the file at which the last one was

	// Of one attempt.
	files  int
	report Report
	ends   string // why nothing more is opened
	lost   bool   // the cell has died
}

// attempt has the files looked into, as far as one cell comes. again: it has died, and is not the
// last one that the message may have.
func (v *visit) attempt(walk func(look func(File) error) error) (again bool, err error) {
	v.files, v.report, v.ends, v.lost = 0, Report{}, "", false
	err = walk(v.look)
	return v.lost, err
}

// look looks into one file.
func (v *visit) look(f File) error {
	n := v.files
	v.files++
	switch {
	case v.lost:
		return errDied
	case v.blind != nil:
		return v.blind
	case v.ends != "":
		v.shut(f, "was not opened because "+v.ends)
		return nil
	case v.deaths[n] >= maxFileDeaths, v.died >= maxDeaths && n >= v.last:
		v.shut(f, "cannot be inspected: it crashes the file parser")
		return nil
	}
	if err := v.enter(); err != nil {
		return err
	}
	a, err := v.cell.look(f, v.report.Time == 0)
	if err != nil {
		return v.loses(n, f, err)
	}
	v.report.Findings = append(v.report.Findings, attachment.Told(a.Found)...)
	v.report.Time = max(v.report.Time, time.Duration(a.Spent), 1)
	v.report.Memory = max(v.report.Memory, a.Memory)
	v.cell.memory = v.report.Memory
	if v.ends = a.Ends; v.ends != "" {
		v.drop()
	}
	return nil
}

func (v *visit) shut(f File, why string) {
	v.report.Findings = append(v.report.Findings, attachment.NotOpened(f.Attachment, why))
}

// enter waits for a turn and gets a cell, if the message has none. After a death it is a new one:
// of others nobody knows whether they live.
func (v *visit) enter() (err error) {
	if v.cell != nil {
		return nil
	}
	p := v.pool
	if v.cancel == nil {
		if !p.turn.TryAcquire(1) {
			p.m.waited.Inc()
			if p.turn.Acquire(v.ctx, 1) != nil {
				return context.Cause(v.ctx)
			}
		}
		v.ctx, v.cancel = context.WithTimeoutCause(v.ctx, maxWait, errSlow)
	}
	c, err := p.take(v.ctx, v.died > 0)
	if errors.Is(err, ErrBlind) {
		v.blind = err
	}
	if err != nil {
		return err
	}
	c.messages++
	v.cell, v.keep = c, context.AfterFunc(v.ctx, func() { c.Close() })
	return nil
}

// loses tells a cell that has died at a file from one that was ended because nobody waits for it.
func (v *visit) loses(n int, f File, err error) error {
	how := v.drop()
	if v.ctx.Err() != nil {
		return context.Cause(v.ctx)
	}
	v.pool.m.died.Inc()
	v.pool.log.Error("attachment inspection worker exited unexpectedly; please report this bug, with the file if you can share it", "file", attachment.NotOpened(f.Attachment, "").Path, "how", how, "error", err)
	v.lost, v.last = true, n
	v.deaths[n]++
	v.died++
	return errDied
}

// drop ends the cell, and tells how it ended.
func (v *visit) drop() error {
	c := v.cell
	v.cell = nil
	v.keep()
	return c.Close()
}

// leave gives the cell and the turn back.
func (v *visit) leave() {
	if v.cancel == nil {
		return
	}
	if c := v.cell; c != nil {
		if v.keep() {
			v.pool.put(c)
		} else {
			c.Close()
		}
	}
	v.cancel()
	v.pool.turn.Release(1)
}
