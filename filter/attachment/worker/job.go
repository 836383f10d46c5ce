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

// jobTimeout limits the wall-clock time for which one message may occupy a worker. Files are limited by CPU time,
// so this timeout indicates a stalled machine and is not attributed to the message.
const jobTimeout = 3 * time.Minute

// Limits on the worker crashes that one message may cause.
const (
	maxCrashes        = 6 // after this many, the remaining files are reported as unreadable
	maxCrashesPerFile = 2 // after this many, the file is reported as unreadable
)

var errTimeout = fmt.Errorf("attachment inspection worker timed out after %s", jobTimeout)

var errCrashed = errors.New("attachment inspection worker exited unexpectedly")

// process is the server's handle for a worker process.
type process struct {
	io.ReadWriteCloser
	r          *bufio.Reader
	buf        []byte
	messages   int
	peakMemory int64 // peak memory use for the last message, in bytes
}

// startProcess starts a worker process and waits for its hello frame.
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

// inspect sends f to the worker and returns the result. first marks the first file of a message.
func (proc *process) inspect(f File, first bool) (res fileResult, err error) {
	err = writeJSON(proc, frameFile, fileHeader{truncateAttachment(f.Attachment), f.Size, first})
	if err == nil {
		err = writeContent(proc, f.Content, proc.buf)
	}
	// Read even after a failed write, because the worker may have sent a result with its reason for exiting.
	rerr := readJSON(proc.r, frameResult, &res)
	if rerr == nil && res.ExitReason != "" {
		err = nil
	}
	return res, errors.Join(err, rerr)
}

// job holds the state of the inspection of one message.
type job struct {
	pool           *Pool
	ctx            context.Context
	cancel         context.CancelFunc // nil until the job has acquired a pool slot
	proc           *process           // nil if the job has no worker
	stopKill       func() bool        // keeps ctx from killing the worker; returns false if it is too late
	unavailableErr error
	fileCrashes    map[int]int // number of worker crashes, by file index
	crashes        int         // total number of worker crashes
	lastCrashFile  int         // index of the file that caused the last crash

	// The fields below are reset for each attempt.
	files      int
	report     Report
	exitReason string // why the worker exited; once set, no more files are opened
	crashed    bool   // the worker has crashed
}

// attempt inspects the files from the beginning, until all are done or the worker crashes. retry is true after a
// crash.
func (j *job) attempt(walk func(inspect func(File) error) error) (retry bool, err error) {
	j.files, j.report, j.exitReason, j.crashed = 0, Report{}, "", false
	err = walk(j.inspect)
	return j.crashed, err
}

// inspect inspects the next file of the message and adds its findings to j.report.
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

// acquire waits for a pool slot and obtains a worker, unless the job already has one. After a crash it starts a new
// worker, because the idle ones may have died too.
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

// handleCrash handles a worker failure at file n. It counts and logs a crash, unless the worker was killed because
// the job was canceled or timed out.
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

// closeProcess terminates the job's worker and returns its exit error.
func (j *job) closeProcess() error {
	proc := j.proc
	j.proc = nil
	j.stopKill()
	return proc.Close()
}

// release returns the job's worker and slot to the pool.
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
