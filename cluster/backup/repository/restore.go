package repository

import (
	"context"
	"fmt"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// A restore reads the chunks in batches, so that neighbors in a pack need only one request.
const (
	batchBytes  = 16 << 20
	batchChunks = 16 << 10
)

// RestoreOptions configures Reader.Restore.
type RestoreOptions struct {
	Dir  string    // the new data directory, which must be missing or empty
	Node string    // name of the restored node
	Now  mail.Time // current wall time

	SuspendDelivery bool // see datadir.RestoreOptions
	TestCopy        bool // likewise
	AllowDamaged    bool // restore even if packs are missing or damaged; their messages are then unreadable

	Bodies datadir.BodyImporter // if nil, the bodies are stored in the data directory

	Progress func(Progress) // may be nil
	Warn     func(string)   // called before the restore if the disk may be too small; may be nil
}

// RestoreResult describes a restored data directory.
type RestoreResult struct {
	Backup
	Info dump.Info `json:"info"`
	Loss
	Warnings []string `json:"warnings,omitempty"`
}

// Restore creates a data directory from the backup, like datadir.Restore. The directory is encrypted with the
// repository's keyring.
func (b *Reader) Restore(ctx context.Context, h host.Host, o RestoreOptions) (RestoreResult, error) {
	if err := b.checkSpace(h.FS, o); err != nil {
		return RestoreResult{}, err
	}
	r := restoration{Reader: b, allowDamaged: o.AllowDamaged, progress: progressMeter{report: o.Progress}}
	r.progress.begin(phaseRestore, b.Backup.BodyBytes)
	result := RestoreResult{Backup: b.Backup}
	if b.Backup.Key == "" && b.repo.keyring.ShouldEncrypt() {
		result.Warnings = append(result.Warnings, fmt.Sprintf("backup %s is not encrypted, so a deliberate change to it would not be detected", b.Backup.ID))
	}
	target := datadir.RestoreOptions{Dir: o.Dir, Node: o.Node, Now: o.Now, Keyring: b.repo.keyring, SuspendDelivery: o.SuspendDelivery, TestCopy: o.TestCopy, Bodies: o.Bodies}
	var err error
	result.Info, err = datadir.RestoreParts(h, target, func() (*dump.Reader, error) { return b.openState(ctx) },
		func(put func(key, value []byte) error) (err error) {
			if err = r.putChunks(ctx, put); err == nil {
				result.Loss, err = b.describeLoss(ctx, &r.lost)
			}
			return err
		})
	if err != nil {
		return RestoreResult{}, err
	}
	result.Info.Records += uint64(b.manifest.Index.Chunks)
	result.Info.Bytes += b.Backup.BodyBytes
	result.Info.LostChunks = r.lostChunks
	return result, nil
}

// restoration is the state of one call of Reader.Restore.
type restoration struct {
	*Reader
	allowDamaged bool
	progress     progressMeter
	lost         lostBodies
	lostChunks   uint64
}

// putChunks calls put with the record of each chunk, in key order.
func (r *restoration) putChunks(ctx context.Context, put func(key, value []byte) error) error {
	var batch []entry
	size := 0
	flush := func() error {
		values, err := r.readBatch(ctx, batch)
		for i := 0; err == nil && i < len(batch); i++ {
			e := batch[i]
			if values[i] == nil {
				if !r.isExcused(e) {
					r.lost.add(e.Body)
					r.lostChunks++
				}
				values[i] = body.EncodeLost(e.Body, e.Len, e.Checksum)
			}
			err = put(e.Key(), values[i])
			r.progress.add(e.Len)
		}
		batch, size = batch[:0], 0
		return err
	}
	err := r.eachChunk(ctx, func(e entry) error {
		if batch, size = append(batch, e), size+e.Len; size < batchBytes && len(batch) < batchChunks {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// readBatch returns the record value for each entry, or nil for a lost chunk.
func (r *restoration) readBatch(ctx context.Context, batch []entry) ([][]byte, error) {
	values := make([][]byte, len(batch))
	return values, r.readChunks(ctx, batch, func(i int, data []byte, damage error) error {
		if damage == nil {
			values[i] = body.EncodeInline(data)
		} else if !r.allowDamaged {
			return fmt.Errorf(`%w; "bsmtpd backup verify" names the affected messages, and --allow-damaged restores all others`, batch[i].damageError(damage))
		}
		return nil
	})
}

// readChunks reads the chunks of a batch pack by pack, and skips the lost ones. It calls visit with
// the position of each in batch, and either its data or the reason why it is unreadable.
func (b *Reader) readChunks(ctx context.Context, batch []entry, visit func(i int, data []byte, damage error) error) error {
	var packs []*packInfo
	positions := map[*packInfo][]int{}
	for i, e := range batch {
		if e.pack == nil {
			continue
		}
		if positions[e.pack] == nil {
			packs = append(packs, e.pack)
		}
		positions[e.pack] = append(positions[e.pack], i)
	}
	for _, p := range packs {
		if err := b.readFromPack(ctx, batch, positions[p], visit); err != nil {
			return err
		}
	}
	return nil
}

// readFromPack is readChunks for the entries at some positions of batch, which are all in one pack.
func (b *Reader) readFromPack(ctx context.Context, batch []entry, positions []int, visit func(i int, data []byte, damage error) error) error {
	entries, visited := make([]pack.Entry, len(positions)), make([]bool, len(positions))
	for j, i := range positions {
		entries[j] = batch[i].packEntry()
	}
	var visitErr error
	err := b.repo.openPack(batch[positions[0]].pack, b.key).ReadMany(ctx, entries, func(j int, data []byte, damage error) error {
		if damage == nil {
			damage = batch[positions[j]].check(data)
		}
		visited[j], visitErr = true, visit(positions[j], data, damage)
		return visitErr
	})
	if visitErr != nil || !isDamage(err) {
		return err
	}
	for j, i := range positions { // a bad sector has ended the request, but affects only some of its chunks
		if visited[j] {
			continue
		}
		data, err := b.repo.readChunk(ctx, batch[i], b.key)
		if err == nil || isDamage(err) {
			err = visit(i, data, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
