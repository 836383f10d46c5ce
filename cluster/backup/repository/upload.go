package repository

import (
	"context"
	"hash/crc32"
	"io"
	"time"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

// uploader writes the packs of one backup. It uploads one pack of bodies while the next is filled.
type uploader struct {
	store     objstore.Store
	keys      backupKeys
	random    io.Reader
	packBytes int // size at which a pack of bodies is full

	info           *packInfo // of the open pack; nil if there is none
	filling, spare *pack.Writer
	pending        chan error // result of the running upload; nil if there is none

	written int64 // bytes
}

func (u *uploader) newID() pack.ID { return pack.NewID(u.random) }

// put writes an object and waits for the result.
func (u *uploader) put(ctx context.Context, name string, data []byte) error {
	u.written += int64(len(data))
	return u.store.Put(ctx, name, data)
}

// add adds a chunk to the open pack, which the caller must finish once it is full.
func (u *uploader) add(ref dump.ChunkRef, data []byte) (entry, error) {
	if u.info == nil {
		id := u.newID()
		u.info = &packInfo{Pack: packID{id}, Created: mail.At(time.Now())}
		if u.filling == nil {
			u.filling = pack.NewWriter(id, u.keys.pack)
		} else {
			u.filling.Reset(id)
		}
	}
	loc, err := u.filling.Add(ref.Key(), data)
	u.info.Data += int64(loc.Size)
	ref.Checksum, ref.HasChecksum = checksum(data), true
	return entry{ref, u.info, loc}, err
}

// checksum returns the value of dump.ChunkRef.Checksum for a chunk.
func checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }

func (u *uploader) isFull() bool {
	return u.info != nil && (u.filling.Full() || u.filling.Len() >= u.packBytes)
}

// finishPack waits for the previous upload, and starts that of the open pack, if there is one.
func (u *uploader) finishPack(ctx context.Context) error {
	if err := u.wait(); err != nil || u.info == nil {
		return err
	}
	name, data, result := packObject(packDir, u.info.Pack.ID), u.filling.Finish(), make(chan error, 1)
	u.info.Size = int64(len(data))
	u.written += u.info.Size
	u.info, u.filling, u.spare, u.pending = nil, u.spare, u.filling, result
	go func() { result <- u.store.Put(ctx, name, data) }()
	return nil
}

// wait waits for the running upload, if there is one.
func (u *uploader) wait() error {
	if u.pending == nil {
		return nil
	}
	err := <-u.pending
	u.pending = nil
	return err
}

// flush returns once all chunks that were added are stored.
func (u *uploader) flush(ctx context.Context) error {
	if err := u.finishPack(ctx); err != nil {
		return err
	}
	return u.wait()
}
