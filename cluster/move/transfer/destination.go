package transfer

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"slices"

	"bsmtpd/account/move"
	"bsmtpd/cluster/move/records"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// Destination stores accounts that move to this cluster. Its methods return mail.Conflict, and change nothing, if
// the move is in the wrong phase.
type Destination struct{ Cluster Cluster }

// Missing returns the bodies that the move has not staged yet, each once.
func (d Destination) Missing(ref move.Ref, bodies []Body) (missing []Body, err error) {
	r, seen := records.Reader{R: d.Cluster.Spool().R}, map[Body]bool{}
	for _, b := range bodies {
		local, err := r.LocalBody(ref, b)
		if err != nil {
			return nil, err
		}
		if local == 0 && !seen[b] {
			missing, seen[b] = append(missing, b), true
		}
	}
	return missing, nil
}

// StageBodies stores the output of Source.WriteBodies. If the stream breaks, the complete bodies stay staged.
func (d Destination) StageBodies(ctx context.Context, ref move.Ref, stream io.Reader) error {
	r := bufio.NewReader(stream)
	for {
		chunks, data, readErr := readChunks(r)
		if len(chunks) > 0 {
			if err := d.Cluster.StageMovedBodies(ctx, records.StageBodies{Move: ref, Chunks: chunks}, data); err != nil {
				return err
			}
		}
		if readErr == io.EOF {
			return nil
		}
		if readErr != nil {
			return fmt.Errorf("receive the bodies of account %s: %w", ref.Login, readErr)
		}
	}
}

// readChunks reads the chunks for one command. It returns those that are complete also with an error, which is
// io.EOF at the end of the stream.
func readChunks(r io.Reader) (chunks []records.Chunk, data []byte, err error) {
	for len(chunks) < records.MaxChunks && len(data) < batchBytes {
		var header [chunkHeaderBytes]byte
		if _, err := io.ReadFull(r, header[:]); err != nil {
			return chunks, data, err
		}
		c := parseChunkHeader(&header)
		n, err := c.Len()
		if err != nil {
			return chunks, data, err
		}
		data = slices.Grow(data, n)
		if _, err = io.ReadFull(r, data[len(data):len(data)+n]); err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return chunks, data, err
		}
		chunks, data = append(chunks, c), data[:len(data)+n]
	}
	return chunks, data, nil
}

// StageRecords stores the next batch of Source.Export. The first batch of an export deletes the records of any
// earlier one. It returns mail.NotFound if a body is missing, and mail.Exists if a name was taken since Check.
func (d Destination) StageRecords(ctx context.Context, ref move.Ref, data []byte) error {
	b, err := decodeBatch(data)
	if err != nil {
		return err
	}
	if b.Login != ref.Login {
		return mail.Failf(mail.Invalid, "the batch belongs to account %.80q, not to %s", b.Login, ref.Login)
	}
	if b.Number == 0 {
		if err := d.repeat(ctx, records.Begin{Move: ref, Export: b.Export, IDs: b.IDs, Cluster: d.Cluster.Identity().Cluster}); err != nil {
			return err
		}
	}
	_, err = command.Propose(ctx, d.Cluster, records.Store{Move: ref, Export: b.Export, Batch: b.Number, Records: b.Records})
	return err
}

// Verify compares the import with the manifest of its export. If they match, the import is final and the move may
// open the account.
func (d Destination) Verify(ctx context.Context, ref move.Ref, manifest Manifest) error {
	return command.Do(ctx, d.Cluster, records.Seal{Move: ref, Manifest: manifest})
}

// Finish deletes the staged bodies that an opened account does not use, or all data of a canceled move.
func (d Destination) Finish(ctx context.Context, ref move.Ref) error {
	return d.repeat(ctx, records.Finish{Move: ref})
}

// repeat proposes a command until it reports that it is done.
func (d Destination) repeat(ctx context.Context, c command.WithResult[bool]) error {
	for {
		if done, err := command.Propose(ctx, d.Cluster, c); done || err != nil {
			return err
		}
	}
}

// Unfinished returns the moves that await Finish.
func (d Destination) Unfinished() (refs []move.Ref, err error) {
	state := d.Cluster.Spool().R
	moves := move.Reader{R: state}
	for in := range moves.AllStaged(&err) {
		if in.Phase == move.Canceled && !in.Purged {
			refs = append(refs, in.Ref)
		}
	}
	if err != nil {
		return nil, err
	}
	for _, ref := range slices.Collect(records.Reader{R: state}.Imports(&err)) {
		in, err := moves.Incoming(ref)
		if err != nil {
			return nil, err
		}
		if in != nil && (in.Phase == move.Opened || in.Purged) {
			refs = append(refs, ref)
		}
	}
	return refs, err
}
