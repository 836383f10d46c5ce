package repository

import (
	"context"
	"time"

	"bsmtpd/host"
)

// While a node is busy, a backup pauses so that it works only a fraction of the time.
const (
	workSlice   = 10 * time.Millisecond
	pauseFactor = 4 // length of a pause, as a multiple of the work before it
	maxPause    = time.Second

	loadWindow = 100 * time.Millisecond // minimum interval over which the load is measured
	busyRate   = 25                     // log entries per second from which a node is busy
)

// pacer limits the share of the CPU and the disk that a backup takes from mail.
type pacer struct {
	applied func() uint64 // see Source.Applied; nil disables the pacer
	busy    bool

	workStart   time.Time
	windowStart time.Time
	windowIndex uint64 // applied at windowStart
}

func newPacer(applied func() uint64) *pacer {
	p := &pacer{applied: applied, workStart: time.Now(), windowStart: time.Now()}
	if applied != nil {
		p.windowIndex = applied()
	}
	return p
}

// step is called between small units of work. It pauses if necessary, and fails if ctx is done.
func (p *pacer) step(ctx context.Context) error {
	worked := time.Since(p.workStart)
	if worked < workSlice || p.applied == nil {
		return ctx.Err()
	}
	if window := time.Since(p.windowStart); window >= loadWindow {
		index := p.applied()
		p.busy = float64(index-p.windowIndex) >= busyRate*window.Seconds()
		p.windowStart, p.windowIndex = time.Now(), index
	}
	err := ctx.Err()
	if p.busy {
		err = host.Sleep(ctx, min(pauseFactor*worked, maxPause))
	}
	p.workStart = time.Now()
	return err
}
