package bodysync

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const (
	sendBufferBytes = 256 << 10 // makes HTTP/2 frames large

	// A member that has not yet applied the entry in a fetchRequest waits for it this long.
	applyTimeout = 2 * time.Second
	applyPoll    = 10 * time.Millisecond
)

// Server lists this node's chunks and sends them to other members. It keeps nothing between requests, and never
// reads from the object store.
type Server struct {
	State    *kv.Store
	Recalls  *Recalls
	NewLog   func() body.Log        // returns a reader for one request; it may reuse the memory of a chunk
	IsLeader func(term uint64) bool // reports whether this node is the leader of a term
}

// ServeList serves PathList.
func (s *Server) ServeList(w http.ResponseWriter, r *http.Request) {
	var req listRequest
	if !rpc.ReadRequest(w, r, &req, maxMessageBytes) {
		return
	}
	state := s.State.Snapshot()
	if req.Listed > 0 {
		req.From.Body = min(req.From.Body, s.Recalls.lowestBody(req.Listed))
	}
	p, err := listPage(state, req)
	err = errors.Join(err, state.Close())
	if !s.IsLeader(req.Term) { // checked last, because only a follower's state is ever replaced
		err = mail.Fail(mail.Conflict, "the node is no longer the leader")
	}
	if err != nil {
		rpc.RespondError(w, err)
		return
	}
	rpc.Respond(w, p)
	w.Write(packRefs(p.refs))
}

func listPage(state *kv.Snapshot, req listRequest) (p page, err error) {
	if p.At, err = PositionOf(state); err != nil {
		return p, err
	}
	if req.Below == 0 {
		if err := p.beginRound(state, req.Check); err != nil {
			return p, err
		}
		req.Below = p.Below
	}
	for ref := range dump.Chunks(state, req.From.key(), &err) {
		if uint64(ref.Body) >= req.Below {
			break
		}
		if p.More = len(p.refs) == maxPageChunks; p.More {
			break
		}
		p.refs = append(p.refs, ref)
	}
	return p, err
}

// beginRound sets the fields of the first page of a round.
func (p *page) beginRound(state kv.Reader, check []Position) (err error) {
	for _, entry := range check {
		excluded, err := entry.isExcludedBy(state)
		if err != nil {
			return err
		}
		p.Excluded = append(p.Excluded, excluded)
	}
	p.Below = uint64(mail.NewID(p.At.Index+1, 0))
	for id := range (body.Reader{R: state}).Staged(&err) {
		if len(p.Staged) < maxExceptions {
			p.Staged = append(p.Staged, uint64(id))
		} else {
			p.Below = min(p.Below, uint64(id))
		}
	}
	return err
}

// ServeFetch serves PathFetch.
func (s *Server) ServeFetch(w http.ResponseWriter, r *http.Request) {
	var req fetchRequest
	if !rpc.ReadRequest(w, r, &req, maxMessageBytes) {
		return
	}
	refs, err := unpackRefs(req.Refs, MaxFetchChunks)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if err := s.awaitEntry(r.Context(), req.At); err != nil {
		rpc.RespondError(w, err)
		return
	}
	out := frameWriter{bufio.NewWriterSize(w, sendBufferBytes), !req.ChecksumsOnly}
	s.readChunks(refs, out.write) // after an error, the client finds that the response is incomplete
	out.w.Flush()
}

// awaitEntry returns an error unless this node has applied an entry. Another branch of the log uses the same body
// IDs for different mail.
func (s *Server) awaitEntry(ctx context.Context, entry Position) error {
	for start := time.Now(); ; {
		own, err := PositionOf(s.State)
		if err != nil {
			return err
		}
		switch excluded, err := entry.isExcludedBy(s.State); {
		case err != nil:
			return err
		case excluded:
			return mail.Failf(mail.Conflict, "entry %d is on another branch of the Raft log", entry.Index)
		case own.Index >= entry.Index:
			return nil
		case time.Since(start) >= applyTimeout:
			return mail.Failf(mail.Conflict, "the node has applied entry %d, but not yet entry %d", own.Index, entry.Index)
		}
		if err := host.Sleep(ctx, applyPoll); err != nil {
			return err
		}
	}
}

// readChunks calls fn for each chunk, with its data or with ErrAbsent or ErrUnreadable. The data is valid only
// during the call. It reads the log-resident chunks last and in log order, so that each entry is loaded once.
func (s *Server) readChunks(refs []dump.ChunkRef, fn func(i int, data []byte, err error) error) error {
	type logChunk struct {
		i     int
		entry uint64
		value []byte
	}
	var inLog []logChunk
	for i, ref := range refs {
		key := ref.Key()
		value, err := s.State.Get(key)
		if err != nil && !kv.IsDamage(err) {
			return err
		}
		if pos, ok := body.DecodeLogPos(key, value); ok {
			inLog = append(inLog, logChunk{i, pos.Index, value})
			continue
		}
		data, ok := body.DecodeInline(key, value)
		if value == nil && err == nil {
			err = ErrAbsent
		} else if !ok {
			err = ErrUnreadable
		}
		if err := fn(i, data, err); err != nil {
			return err
		}
	}
	slices.SortStableFunc(inLog, func(a, b logChunk) int { return cmp.Compare(a.entry, b.entry) })
	bodies := body.Reader{R: s.State, Log: s.NewLog()}
	for _, c := range inLog {
		data, err := bodies.Canonical(refs[c.i].Key(), c.value)
		if mail.KindOf(err) == mail.Unavailable {
			return err
		}
		if err != nil {
			err = ErrUnreadable
			if value, getErr := s.State.Get(refs[c.i].Key()); value == nil && getErr == nil { // deleted meanwhile
				err = ErrAbsent
			}
		}
		if err := fn(c.i, data, err); err != nil {
			return err
		}
	}
	return nil
}

// frameWriter writes the response to a fetchRequest.
type frameWriter struct {
	w        *bufio.Writer
	withData bool
}

func (fw frameWriter) write(i int, data []byte, failure error) error {
	f := frame{status: statusUnreadable, ordinal: uint32(i)}
	switch {
	case failure == ErrAbsent:
		f.status = statusAbsent
	case failure == nil && len(data) <= maxChunkBytes:
		f.status, f.length, f.checksum = statusOK, uint32(len(data)), checksumOf(data)
	}
	_, err := fw.w.Write(f.appendTo(fw.w.AvailableBuffer()))
	if err == nil && f.status == statusOK && fw.withData {
		_, err = fw.w.Write(data)
	}
	return err
}
