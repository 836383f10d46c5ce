package repository

import (
	"cmp"
	"context"
	"io"
	"slices"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Reader reads one backup. It takes no lock, so its reads fail if the backup is pruned meanwhile.
type Reader struct {
	Backup Backup

	repo     *Repository
	manifest *manifest
	key      *pack.Key
}

// OpenBackup opens the backup that Find returns for name. The error has kind mail.Denied if the keyring lacks the
// backup's key.
func (r *Repository) OpenBackup(ctx context.Context, name string) (*Reader, error) {
	b, err := r.Find(ctx, name)
	if err != nil {
		return nil, err
	}
	m, err := r.readManifest(ctx, manifestDir, b.ID)
	switch {
	case err != nil:
		return nil, err
	case m == nil:
		return nil, mail.Failf(mail.NotFound, "backup %s has just been pruned", b.ID)
	case m.Damage != "":
		return nil, mail.Failf(mail.Broken, `backup %s cannot be used, because %s; choose another from "bsmtpd backup list"`, b.ID, m.Damage)
	}
	return r.newReader(m)
}

func (r *Repository) newReader(m *manifest) (*Reader, error) {
	keys, err := keysOf(m.Backup, r.keyring)
	if err != nil {
		return nil, err
	}
	return &Reader{Backup: m.Backup, repo: r, manifest: m, key: keys.pack}, nil
}

// Records calls put for each record except the body chunks, in key order. The slices are valid only until put
// returns. Each record is checked before put sees it, so put may end the call early by returning an error.
func (b *Reader) Records(ctx context.Context, put func(key, value []byte) error) error {
	in, err := b.openState(ctx)
	if err != nil {
		return err
	}
	return in.Each(put)
}

func (b *Reader) openState(ctx context.Context) (*dump.Reader, error) {
	in, err := dump.Open(&blockReader{ctx: ctx, repo: b.repo, key: b.key, dir: stateDir, parts: b.manifest.State})
	if err != nil {
		return nil, err
	}
	in.OnRef = func(dump.ChunkRef) error { return dump.DamageErrorf("its state contains a body chunk") }
	return in, nil
}

// eachChunk calls visit for each entry of the index.
func (b *Reader) eachChunk(ctx context.Context, visit func(entry) error) error {
	return b.repo.openIndex(ctx, b.manifest.Index, b.key).each(visit)
}

// Bodies reads selected bodies of a backup in any order.
type Bodies struct {
	backup  *Reader
	entries []entry // in key order
}

// Locate reads the index once, and keeps the locations of the bodies for which want returns true.
func (b *Reader) Locate(ctx context.Context, want func(body.ID) bool) (*Bodies, error) {
	s := &Bodies{backup: b}
	return s, b.eachChunk(ctx, func(e entry) error {
		if want(e.Body) {
			s.entries = append(s.entries, e)
		}
		return nil
	})
}

// Open returns a reader for a body, and its size. The reader fetches one chunk at a time, by range. The error has
// kind mail.NotFound if Locate has not found the body. It has kind mail.Broken, also from Read, if the body is lost
// or damaged.
func (s *Bodies) Open(ctx context.Context, id body.ID) (io.Reader, int64, error) {
	first, found := slices.BinarySearchFunc(s.entries, id, func(e entry, id body.ID) int { return cmp.Compare(e.Body, id) })
	if !found {
		return nil, 0, mail.Failf(mail.NotFound, "backup %s has no body %s", s.backup.Backup.ID, id)
	}
	end, size := first, int64(0)
	for ; end < len(s.entries) && s.entries[end].Body == id; end++ {
		if e := s.entries[end]; e.pack == nil || e.N != end-first {
			return nil, 0, mail.Failf(mail.Broken, "body %s was already unreadable when backup %s was made", id, s.backup.Backup.ID)
		}
		size += int64(s.entries[end].Len)
	}
	return &bodyReader{ctx: ctx, backup: s.backup, entries: s.entries[first:end]}, size, nil
}

// bodyReader reads the chunks of one body.
type bodyReader struct {
	ctx     context.Context
	backup  *Reader
	entries []entry // not yet fetched
	chunk   []byte
}

// Read implements io.Reader.
func (r *bodyReader) Read(p []byte) (n int, err error) {
	for len(r.chunk) == 0 {
		if len(r.entries) == 0 {
			return 0, io.EOF
		}
		e := r.entries[0]
		if r.chunk, err = r.backup.repo.readChunk(r.ctx, e, r.backup.key); isDamage(err) {
			return 0, e.damageError(err)
		} else if err != nil {
			return 0, err
		}
		r.entries = r.entries[1:]
	}
	n = copy(p, r.chunk)
	r.chunk = r.chunk[n:]
	return n, nil
}

// damageError returns the error for a chunk whose pack is missing or damaged.
func (e entry) damageError(cause error) error {
	return mail.Failf(mail.Broken, "body %s is unreadable, because object %s is %s", e.Body, packObject(packDir, e.pack.Pack.ID), describeDamage(cause))
}

// readChunk reads one chunk by range.
func (r *Repository) readChunk(ctx context.Context, e entry, key *pack.Key) ([]byte, error) {
	data, err := r.openPack(e.pack, key).Read(ctx, e.Key(), e.loc)
	if err == nil {
		err = e.check(data)
	}
	if err != nil {
		return nil, err
	}
	return data, nil
}

func (r *Repository) openPack(p *packInfo, key *pack.Key) *pack.Reader {
	return pack.NewReader(r.store, packObject(packDir, p.Pack.ID), p.Pack.ID, key)
}

// check returns an error if data is not the chunk that was backed up.
func (e entry) check(data []byte) error {
	if !e.Matches(data) {
		return mail.Failf(mail.Broken, "chunk %d of body %s does not match the index", e.N, e.Body)
	}
	return nil
}
