package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"syscall"
	"time"

	"bsmtpd/host"
)

// atTheDisk brings large messages as fast as they are taken, and then writes as much with as many fsyncs, and does
// nothing else. The bench sends them itself: smtp-source takes more processor time for one than bsmtpd does.
func atTheDisk(ctx context.Context, b *bench) error {
	const length = 1 << 20
	one := letter{from: sender, text: message(rand.New(rand.NewPCG(1, length)), length)}
	a := acceptance{load: load{bench: b, sessions: 16, length: length, letters: []letter{one}}, most: 2000}
	speed := figure{Name: "accept 1 MiB, 16 sessions, built-in SMTP client", Unit: "MiB/s"}
	limit := figure{Name: "direct writes to a new file, same bytes and fsync count", Unit: "MiB/s"}
	again := figure{Name: "direct writes to a reused file", Unit: "MiB/s"}
	part := figure{Name: "acceptance rate relative to direct writes to a new file", Unit: "%", Target: target{AtLeast: 70}}
	each := figure{Name: "data written per fsync", Unit: "KiB"}
	busy := figure{Name: "time spent writing the Raft log", Unit: "%"}
	err := b.turnsOf(ctx, setup{hold: true}, b.ours, func(ctx context.Context, srv server, round int) error {
		perSecond, err := a.warmUp(ctx, srv.addr(), size(b, 700*time.Millisecond, 200*time.Millisecond))
		if err != nil {
			return err
		}
		n := a.count(b, perSecond)
		defer b.profile(srv, round, b.length())()
		before, berr := srv.(*bsmtpd).counters(ctx)
		took, err := a.bring(ctx, srv.addr(), n)
		after, aerr := srv.(*bsmtpd).counters(ctx)
		syncs := int(after["log_sync_seconds_count"] - before["log_sync_seconds_count"])
		if err := errors.Join(berr, err, aerr); err != nil {
			return err
		}
		if syncs == 0 {
			return errors.New("the node's metrics show no Raft log fsyncs")
		}
		fresh, used, err := writeAlone(filepath.Join(srv.(*bsmtpd).dir, "alone"), n*length/syncs, syncs)
		speed.add("bsmtpd", float64(n)/took.Seconds())
		limit.add("bsmtpd", float64(n)/fresh.Seconds())
		again.add("bsmtpd", float64(n)/used.Seconds())
		part.add("bsmtpd", 100*fresh.Seconds()/took.Seconds())
		busy.add("bsmtpd", 100*(after["log_sync_seconds_sum"]-before["log_sync_seconds_sum"])/took.Seconds())
		each.add("bsmtpd", float64(n*length/syncs)/1024)
		return err
	})
	b.figures = append(b.figures, speed, each, busy, limit, again, part)
	return err
}

// ours are the servers of a scenario that Postfix has no part in.
func (b *bench) ours() []server { return []server{newBsmtpd(b)} }

// writeAlone writes so many pieces into a new file whose room is set aside, each with an fsync and past the kernel's
// cache, and then over them. It gives the time of both.
func writeAlone(name string, piece, pieces int) (fresh, used time.Duration, err error) {
	files := host.System().FS
	f, ferr := files.OpenReadWrite(name, "")
	past, perr := files.OpenReadWrite(name, "")
	if err = errors.Join(ferr, perr); err == nil {
		f, err = host.Direct(f, past)
	}
	if err != nil {
		return 0, 0, err
	}
	defer f.Close()
	text := host.AlignedBuffer(piece)
	rand.NewChaCha8([32]byte{}).Read(text)
	if err := f.Preallocate(0, int64(len(text))*int64(pieces)); err != nil {
		return 0, 0, err
	}
	var took [2]time.Duration
	for pass := range took {
		syscall.Sync()
		began := time.Now()
		for i := range int64(pieces) {
			if _, err := f.WriteAt(text, i*int64(len(text))); err != nil {
				return 0, 0, err
			}
			if err := f.SyncData(); err != nil {
				return 0, 0, err
			}
		}
		took[pass] = time.Since(began)
	}
	return took[0], took[1], nil
}
