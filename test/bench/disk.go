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

// diskThroughput compares the rate at which bsmtpd accepts large messages with that of plain file writes with the
// same number of bytes and fsyncs. It uses bulkSender, because smtp-source needs more CPU time per large message
// than bsmtpd does.
func diskThroughput(ctx context.Context, b *bench) error {
	const length = 1 << 20
	msg := testMessage{from: sender, data: randomMessage(rand.New(rand.NewPCG(1, length)), length)}
	a := acceptScenario{bench: b, sessions: 16, size: length, messages: []testMessage{msg}, maxMessages: 2000}
	rate := measurement{Name: "accept 1 MiB, 16 sessions, built-in SMTP client", Unit: "MiB/s"}
	newFileRate := measurement{Name: "direct writes to a new file, same bytes and fsync count", Unit: "MiB/s"}
	reusedFileRate := measurement{Name: "direct writes to a reused file", Unit: "MiB/s"}
	relative := measurement{Name: "acceptance rate relative to direct writes to a new file", Unit: "%", Target: target{AtLeast: 60}}
	perSync := measurement{Name: "data written per fsync", Unit: "KiB"}
	busy := measurement{Name: "time spent writing the Raft log", Unit: "%"}
	err := b.runRoundsWith(ctx, serverConfig{hold: true}, b.bsmtpdOnly, func(ctx context.Context, srv server, round int) error {
		perSecond, err := a.warmUp(ctx, srv.addr(), fullOrQuick(b, 700*time.Millisecond, 200*time.Millisecond))
		if err != nil {
			return err
		}
		n := a.messageCount(b, perSecond)
		defer b.profile(srv, round, b.roundDuration())()
		before, berr := srv.(*bsmtpd).metrics(ctx)
		elapsed, err := a.send(ctx, srv.addr(), n)
		after, aerr := srv.(*bsmtpd).metrics(ctx)
		syncs := int(after["raft_fsync_seconds_count"] - before["raft_fsync_seconds_count"])
		if err := errors.Join(berr, err, aerr); err != nil {
			return err
		}
		if syncs == 0 {
			return errors.New("the node's metrics show no Raft log fsyncs")
		}
		newFile, reusedFile, err := timeDirectWrites(filepath.Join(srv.(*bsmtpd).dir, "alone"), n*length/syncs, syncs)
		rate.add("bsmtpd", float64(n)/elapsed.Seconds())
		newFileRate.add("bsmtpd", float64(n)/newFile.Seconds())
		reusedFileRate.add("bsmtpd", float64(n)/reusedFile.Seconds())
		relative.add("bsmtpd", 100*newFile.Seconds()/elapsed.Seconds())
		busy.add("bsmtpd", 100*(after["raft_fsync_seconds_sum"]-before["raft_fsync_seconds_sum"])/elapsed.Seconds())
		perSync.add("bsmtpd", float64(n*length/syncs)/1024)
		return err
	})
	b.measurements = append(b.measurements, rate, perSync, busy, newFileRate, reusedFileRate, relative)
	return err
}

// bsmtpdOnly returns the servers for a scenario that does not involve Postfix.
func (b *bench) bsmtpdOnly() []server { return []server{newBsmtpd(b)} }

// timeDirectWrites writes chunks to a new, preallocated file, bypassing the page cache and syncing after each
// chunk. It then overwrites them in the same way, and returns the duration of each pass.
func timeDirectWrites(name string, chunkSize, chunks int) (newFile, reusedFile time.Duration, err error) {
	fsys := host.System().FS
	f, ferr := fsys.OpenReadWrite(name, "")
	direct, perr := fsys.OpenReadWrite(name, "")
	if err = errors.Join(ferr, perr); err == nil {
		f, err = host.Direct(f, direct)
	}
	if err != nil {
		return 0, 0, err
	}
	defer f.Close()
	buf := host.AlignedBuffer(chunkSize)
	rand.NewChaCha8([32]byte{}).Read(buf)
	if err := f.Preallocate(0, int64(len(buf))*int64(chunks)); err != nil {
		return 0, 0, err
	}
	var elapsed [2]time.Duration
	for pass := range elapsed {
		syscall.Sync()
		start := time.Now()
		for i := range int64(chunks) {
			if _, err := f.WriteAt(buf, i*int64(len(buf))); err != nil {
				return 0, 0, err
			}
			if err := f.SyncData(); err != nil {
				return 0, 0, err
			}
		}
		elapsed[pass] = time.Since(start)
	}
	return elapsed[0], elapsed[1], nil
}
