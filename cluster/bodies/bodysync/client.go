package bodysync

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/internal/rpc"
)

// stallTimeout ends an RPC whose response makes no progress. There is no limit on its total duration.
const stallTimeout = 30 * time.Second

var errStalled = fmt.Errorf("no data received for %s", stallTimeout)

// Reasons why a member has not supplied a chunk.
var (
	ErrAbsent     = errors.New("the member does not have the chunk")
	ErrUnreadable = errors.New("the member cannot read the chunk")
	ErrMismatch   = errors.New("the member's chunk has another length or checksum")
)

// Client sends the RPCs of this package to other members. An error of kind mail.NotFound means that the member's
// build does not support them, and mail.Conflict that the member has refused the request.
type Client struct {
	HTTP *http.Client // the host of a URL is a node name
}

// Fetch requests at most MaxFetchChunks chunks from a member, which must have applied the entry at. It calls fn once
// for each, in any order, with the index in refs. fn receives either verified data, which is valid only during the
// call, or ErrAbsent, ErrUnreadable or ErrMismatch. An error from fn ends the transfer and is returned.
func (c Client) Fetch(ctx context.Context, node string, at Position, refs []dump.ChunkRef, fn func(i int, data []byte, err error) error) error {
	return c.fetch(ctx, node, fetchRequest{At: at}, refs, func(f frame, data []byte, err error) error {
		return fn(int(f.ordinal), data, err)
	})
}

func (c Client) fetch(ctx context.Context, node string, req fetchRequest, refs []dump.ChunkRef, fn func(frame, []byte, error) error) error {
	req.Refs = packRefs(refs)
	return c.call(ctx, node, PathFetch, req, func(r io.Reader) error { return readFrames(r, refs, !req.ChecksumsOnly, fn) })
}

// readFrames parses the response to a fetchRequest.
func readFrames(r io.Reader, refs []dump.ChunkRef, withData bool, fn func(frame, []byte, error) error) error {
	var header [frameBytes]byte
	var buf []byte
	seen := make([]bool, len(refs))
	for range refs {
		if _, err := io.ReadFull(r, header[:]); err != nil {
			return fmt.Errorf("receive a chunk: %w", err)
		}
		f := decodeFrame(&header)
		if uint64(f.ordinal) >= uint64(len(refs)) || seen[f.ordinal] || f.length > maxChunkBytes || f.status > statusUnreadable {
			return errors.New("receive a chunk: malformed frame")
		}
		seen[f.ordinal] = true
		var data []byte
		if f.status == statusOK && withData {
			buf = slices.Grow(buf[:0], int(f.length)+1) // never nil
			data = buf[:f.length]
			if _, err := io.ReadFull(r, data); err != nil {
				return fmt.Errorf("receive a chunk: %w", err)
			}
			if checksumOf(data) != f.checksum {
				return errors.New("receive a chunk: checksum mismatch")
			}
		}
		var failure error
		switch ref := refs[f.ordinal]; {
		case f.status == statusAbsent:
			failure = ErrAbsent
		case f.status == statusUnreadable:
			failure = ErrUnreadable
		case differ(ref, f.describe(ref)):
			data, failure = nil, ErrMismatch
		}
		if err := fn(f, data, failure); err != nil {
			return err
		}
	}
	return nil
}

// list requests a page of the leader's chunks.
func (c Client) list(ctx context.Context, leader string, req listRequest) (p page, err error) {
	err = c.call(ctx, leader, PathList, req, func(r io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(r, maxMessageBytes+1))
		if err == nil {
			p, err = decodePage(data, req)
		}
		return err
	})
	return p, err
}

// decodePage parses the response to a listRequest.
func decodePage(data []byte, req listRequest) (p page, err error) {
	header, packed, _ := bytes.Cut(data, []byte("\n"))
	if err = json.Unmarshal(header, &p); err == nil {
		p.refs, err = unpackRefs(packed, maxPageChunks)
	}
	if err != nil {
		return page{}, err
	}
	next := req.From
	for _, ref := range p.refs {
		if idOf(ref).compare(next) < 0 {
			return page{}, errMalformedRefs
		}
		next = idOf(ref).next()
	}
	if len(data) > maxMessageBytes || p.More && len(p.refs) == 0 || len(p.Excluded) != len(req.Check) {
		return page{}, errMalformedRefs
	}
	return p, nil
}

// call sends a request, and passes the body of a successful response to read.
func (c Client) call(ctx context.Context, node, path string, request any, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	defer timer.Stop()
	body, err := rpc.Open(ctx, c.HTTP, http.MethodPost, node, path, request)
	if err != nil {
		return err
	}
	defer body.Close()
	return read(stallReader{body, timer})
}

// stallReader runs a timer of stallTimeout during each Read. The time that the caller needs to store the data does
// not count.
type stallReader struct {
	r     io.Reader
	timer *time.Timer
}

// Read implements io.Reader.
func (s stallReader) Read(p []byte) (int, error) {
	s.timer.Reset(stallTimeout)
	defer s.timer.Stop()
	return s.r.Read(p)
}
