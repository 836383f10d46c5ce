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

// jobTimeout is how long a message may keep a cell, by the clock. Files are bounded by the time of a
// processor: this is for a machine on which nothing goes on, and then the message is not at fault.
const jobTimeout = 3 * time.Minute

// What a message may cost in cells that die at its files.
const (
	maxCrashes        = 6 // then the rest of its files stays closed
	maxCrashesPerFile = 2 // then this one does
)

var errTimeout = fmt.Errorf("attachment inspection worker timed out after %s", jobTimeout)

var errCrashed = errors.New("attachment inspection worker exited unexpectedly")

// process is a cell as the server sees it.
type process struct {
	io.ReadWriteCloser
	r          *bufio.Reader
	buf        []byte
	messages   int
	peakMemory int64 // most that the last message used
}

// startProcess starts a cell and waits until it says hello.
func startProcess(ctx context.Context, start func() (io.ReadWriteCloser, error)) (*process, hello, error) {
	var h hello
	rw, err := start()
	if err != nil {
		return nil, h, err
	}
	proc := &process{ReadWriteCloser: rw, r: bufio.NewReader(rw), buf: make([]byte, frameHeaderSize+maxChunkSize+frameHeaderSize)}
	stop := context.AfterFunc(ctx, func() { proc.Close() })
	err = readJSON(proc.r, frameHello, &h)
	if !stop() || err != nil {
		return nil, h, errors.Join(context.Cause(ctx), err, proc.Close())
	}
	return proc, h, nil
}

// inspect has a file looked into.
func (proc *process) inspect(f File, first bool) (res fileResult, err error) {
	err = writeJSON(proc, frameFile, fileHeader{truncateAttachment(f.Attachment), f.Size, first})
	if err == nil {
		err = writeContent(proc, f.Content, proc.buf)
	}
	// If not all was taken, there may be an answer that says why.
	rerr := readJSON(proc.r, frameResult, &res)
	if rerr == nil && res.ExitReason != "" {
		err = nil
	}
	return res, errors.Join(err, rerr)
}

// job is one message's.
type job struct {
	pool           *Pool
	ctx            context.Context
	cancel         context.CancelFunc // nil: it is not its turn yet
	proc           *process           // nil: none
	stopKill       func() bool        // the cell does not end with ctx any more; false: it has
	unavailableErr error
	fileCrashes    map[int]int // of cells, by the file at which they were
	crashes        int         // all of them
	lastCrashFile  int         // the file at which the last one was

	// Of one attempt.
	files      int
	report     Report
	exitReason string // why nothing more is opened
	crashed    bool   // the cell has died
}

// attempt has the files looked into, as far as one cell comes. again: it has died, and is not the
// last one that the message may have.
func (j *job) attempt(walk func(inspect func(File) error) error) (retry bool, err error) {
	j.files, j.report, j.exitReason, j.crashed = 0, Report{}, "", false
	err = walk(j.inspect)
	return j.crashed, err
}

// inspect looks into one file.
func (j *job) inspect(f File) error {
	n := j.files
	j.files++
	switch {
	case j.crashed:
		return errCrashed
	case j.unavailableErr != nil:
		return j.unavailableErr
	case j.exitReason != "":
		j.reportUninspected(f, "was not opened because "+j.exitReason)
		return nil
	case j.fileCrashes[n] >= maxCrashesPerFile, j.crashes >= maxCrashes && n >= j.lastCrashFile:
		j.reportUninspected(f, "cannot be inspected: it crashes the file parser")
		return nil
	}
	if err := j.acquire(); err != nil {
		return err
	}
	res, err := j.proc.inspect(f, j.report.CPUTime == 0)
	if err != nil {
		return j.handleCrash(n, f, err)
	}
	j.report.Findings = append(j.report.Findings, attachment.SanitizeFindings(res.Findings)...)
	j.report.CPUTime = max(j.report.CPUTime, time.Duration(res.CPUTime), 1)
	j.report.PeakMemory = max(j.report.PeakMemory, res.PeakMemory)
	j.proc.peakMemory = j.report.PeakMemory
	if j.exitReason = res.ExitReason; j.exitReason != "" {
		j.closeProcess()
	}
	return nil
}

func (j *job) reportUninspected(f File, reason string) {
	j.report.Findings = append(j.report.Findings, attachment.UninspectedFinding(f.Attachment, reason))
}

// acquire waits for a turn and gets a cell, if the message has none. After a death it is a new one:
// of others nobody knows whether they live.
func (j *job) acquire() (err error) {
	if j.proc != nil {
		return nil
	}
	p := j.pool
	if j.cancel == nil {
		if !p.slots.TryAcquire(1) {
			p.metrics.waits.Inc()
			if p.slots.Acquire(j.ctx, 1) != nil {
				return context.Cause(j.ctx)
			}
		}
		j.ctx, j.cancel = context.WithTimeoutCause(j.ctx, jobTimeout, errTimeout)
	}
	proc, err := p.get(j.ctx, j.crashes > 0)
	if errors.Is(err, ErrUnavailable) {
		j.unavailableErr = err
	}
	if err != nil {
		return err
	}
	proc.messages++
	j.proc, j.stopKill = proc, context.AfterFunc(j.ctx, func() { proc.Close() })
	return nil
}

// handleCrash tells a cell that has died at a file from one that was ended because nobody waits for it.
func (j *job) handleCrash(n int, f File, err error) error {
	exitErr := j.closeProcess()
	if j.ctx.Err() != nil {
		return context.Cause(j.ctx)
	}
	j.pool.metrics.crashes.Inc()
	j.pool.log.Error("attachment inspection worker exited unexpectedly; please report this bug, with the file if you can share it", "file", attachment.UninspectedFinding(f.Attachment, "").Path, "how", exitErr, "error", err)
	j.crashed, j.lastCrashFile = true, n
	j.fileCrashes[n]++
	j.crashes++
	return errCrashed
}

// closeProcess ends the cell, and tells how it ended.
func (j *job) closeProcess() error {
	proc := j.proc
	j.proc = nil
	j.stopKill()
	return proc.Close()
}

// release gives the cell and the turn back.
func (j *job) release() {
	if j.cancel == nil {
		return
	}
	if proc := j.proc; proc != nil {
		if j.stopKill() {
			j.pool.put(proc)
		} else {
			proc.Close()
		}
	}
	j.cancel()
	j.pool.slots.Release(1)
}
