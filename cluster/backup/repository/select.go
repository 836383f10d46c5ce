package repository

import (
	"context"
	"errors"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/mail"
)

// ReadChunks calls visit for each of the wanted chunks that the backup has intact, with its position in wanted and its
// data. wanted must be in key order, and have checksums: a chunk of another history may have the same body ID.
func (b *Reader) ReadChunks(ctx context.Context, wanted []dump.ChunkRef, visit func(i int, data []byte) error) error {
	var batch []entry
	var positions []int
	size, next := 0, 0
	flush := func() error {
		err := b.readChunks(ctx, batch, func(i int, data []byte, damage error) error {
			if damage != nil {
				return nil
			}
			return visit(positions[i], data)
		})
		batch, positions, size = batch[:0], positions[:0], 0
		return err
	}
	done := errors.New("past the wanted chunks")
	err := b.eachChunk(ctx, func(e entry) error {
		for next < len(wanted) && compareChunks(wanted[next], e.ChunkRef) < 0 {
			next++
		}
		if next == len(wanted) {
			return done
		}
		if wanted[next] != e.ChunkRef {
			return nil
		}
		if batch, positions, size = append(batch, e), append(positions, next), size+e.Len; size < batchBytes && len(batch) < batchChunks {
			return nil
		}
		return flush()
	})
	if err != nil && !errors.Is(err, done) {
		return err
	}
	return flush()
}

// IsUnusable reports whether an error of OpenBackup or of a Reader concerns only that backup: it is damaged or pruned,
// or its key is missing.
func IsUnusable(err error) bool {
	return isDamage(err) || mail.KindOf(err) == mail.NotFound || mail.KindOf(err) == mail.Denied
}
