package transfer

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"bsmtpd/account/move"
	"bsmtpd/cluster/move/records"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// Source reads accounts from the state of this node.
type Source struct{ Cluster Cluster }

// Bodies returns up to limit of the bodies that an account's mail refers to. cursor is empty or the previous result
// of next, which is empty after the last page. A shared body may be listed more than once.
func (s Source) Bodies(login mail.Login, cursor string, limit int) (bodies []Body, next string, err error) {
	return records.Reader{R: s.Cluster.Spool().R}.Bodies(login, cursor, limit)
}

// A stream of bodies is a series of chunks, each with this header. Numbers are big-endian.
//
//	8 bytes  the body's ID
//	4 bytes  the body's size
//	4 bytes  the chunk's number, from which its length follows
//	4 bytes  records.Chunk.Checksum
const chunkHeaderBytes = 20

func appendChunkHeader(b []byte, c *records.Chunk) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Body.ID))
	b = binary.BigEndian.AppendUint32(b, uint32(c.Body.Size))
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, uint32(c.N)), c.Checksum)
}

func parseChunkHeader(b *[chunkHeaderBytes]byte) records.Chunk {
	return records.Chunk{Body: Body{ID: spool.BodyID(binary.BigEndian.Uint64(b[:])), Size: int64(binary.BigEndian.Uint32(b[8:]))},
		N: int(binary.BigEndian.Uint32(b[12:])), Checksum: binary.BigEndian.Uint32(b[16:])}
}

// WriteBodies writes a stream for Destination.StageBodies. The bodies must come from Bodies. It skips those that
// have been deleted since. It returns mail.Unavailable if the object store cannot be read now, and mail.Broken if
// this node's copy of a body is damaged.
func (s Source) WriteBodies(ctx context.Context, w io.Writer, login mail.Login, bodies []Body) error {
	out, buf, gone := bufio.NewWriterSize(w, 64<<10), make([]byte, spool.ChunkBytes), map[Body]bool{}
	for i, b := range bodies {
		if i%prefetchBodies == 0 {
			s.prefetch(bodies[i:min(i+prefetchBodies, len(bodies))])
		}
		switch err := s.writeBody(ctx, out, b, buf); {
		case err == nil:
		case ctx.Err() == nil && s.isGone(b):
			gone[b] = true
		default:
			return cmp.Or(out.Flush(), explainUnreadable(login, b, err))
		}
	}
	return cmp.Or(out.Flush(), s.checkUnused(login, gone))
}

// explainUnreadable adds the next step to the error for a body that cannot be copied. The trash moves too, and a repair
// leaves lost mail there.
func explainUnreadable(login mail.Login, b Body, err error) error {
	advice := ""
	if errors.Is(err, body.ErrObjectDamaged) {
		advice = `; run "bsmtpd objects repair"`
	}
	if advice != "" || mail.KindOf(err) == mail.Broken {
		advice += fmt.Sprintf(`; if the account's lost mail has been removed already, run "bsmtpd queue purge --account %s"`, login)
	}
	return fmt.Errorf("copy body %s of account %s: %w%s", b.ID, login, err, advice)
}

// prefetchBodies is the number of bodies that WriteBodies requests from the object store at a time.
const prefetchBodies = 256

func (s Source) prefetch(bodies []Body) {
	ids := make([]spool.BodyID, len(bodies))
	for i, b := range bodies {
		ids[i] = b.ID
	}
	s.Cluster.Spool().Bodies().Prefetch(ids)
}

// isGone reports whether the state has no record of a body's first chunk.
func (s Source) isGone(b Body) bool {
	state := s.Cluster.Spool()
	local, localErr := state.R.Get(body.ChunkKey(b.ID, 0))
	remote, remoteErr := state.Bodies().RemoteChunk(body.ChunkID{Body: b.ID})
	return local == nil && remote == nil && localErr == nil && remoteErr == nil
}

// checkUnused returns mail.Broken if a closed account refers to a body that is gone. The move would otherwise wait
// for that body forever.
func (s Source) checkUnused(login mail.Login, gone map[Body]bool) error {
	if len(gone) == 0 || s.checkClosed(login) != nil {
		return nil
	}
	return s.eachBody(login, func(b Body) error {
		if gone[b] && s.isGone(b) {
			return mail.Failf(mail.Broken, "body %s of account %s is missing; check the node with: bsmtpd spool verify", b.ID, login)
		}
		return nil
	})
}

// eachBody calls visit for each reference of an account's mail to a body.
func (s Source) eachBody(login mail.Login, visit func(Body) error) error {
	const pageBodies = 1000
	for cursor := ""; ; {
		page, next, err := s.Bodies(login, cursor, pageBodies)
		for i := 0; err == nil && i < len(page); i++ {
			err = visit(page[i])
		}
		if cursor = next; err != nil || next == "" {
			return err
		}
	}
}

func (s Source) writeBody(ctx context.Context, w io.Writer, b Body, buf []byte) error {
	r, err := s.Cluster.Spool().OpenBody(b.ID)
	if err != nil {
		return err
	}
	defer r.Close()
	for c := (records.Chunk{Body: b}); ; c.N++ {
		n, err := c.Len()
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if _, err = io.ReadFull(r, buf[:n]); err == io.EOF || err == io.ErrUnexpectedEOF {
			err = mail.Failf(mail.Broken, "it has fewer than %d bytes", b.Size)
		}
		if err != nil {
			return err
		}
		c.Checksum = records.UpdateChecksum(c.Checksum, buf[:n])
		if _, err := w.Write(appendChunkHeader(nil, &c)); err != nil {
			return err
		}
		if _, err := w.Write(buf[:n]); err != nil || c.IsLast() {
			return err
		}
	}
}

// Export passes the records of a closed account to send, in batches for Destination.StageRecords. This node must
// have applied the command that closed it. Each call needs a new exportID.
func (s Source) Export(ctx context.Context, login mail.Login, exportID string, send func(batch []byte) error) (Manifest, error) {
	if err := s.checkClosed(login); err != nil {
		return Manifest{}, err
	}
	x, err := records.NewExporter(s.Cluster.Directory(), login, s.Cluster.Now())
	if err != nil {
		return Manifest{}, err
	}
	manifest, b, size := Manifest{Export: exportID}, batch{Login: login, Export: exportID, IDs: x.IDs()}, 0
	flush := func() error {
		data := b.encode()
		manifest.AddBatch(b.Records)
		b.Number, b.Records, size = b.Number+1, nil, 0
		if err := ctx.Err(); err != nil {
			return err
		}
		return send(data)
	}
	err = x.Each(false, func(rec records.Record) error {
		if b.Records, size = append(b.Records, rec), size+rec.Size(); size < batchBytes && len(b.Records) < records.MaxRecords {
			return nil
		}
		return flush()
	})
	if err == nil && len(b.Records) > 0 {
		err = flush()
	}
	// Nothing was missed if the account is still closed.
	if err = cmp.Or(err, s.checkClosed(login)); err != nil {
		return Manifest{}, err
	}
	manifest.Contents = x.Contents
	return manifest, nil
}

func (s Source) checkClosed(login mail.Login) error {
	o, err := move.Reader{R: s.Cluster.Spool().R}.Outgoing(login)
	if err == nil && (o == nil || o.Phase != move.Closed) {
		err = mail.Failf(mail.Conflict, "account %s cannot be exported, because it is not closed", login)
	}
	return err
}
