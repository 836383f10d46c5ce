package remote

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"sync"
	"time"

	"bsmtpd/host/objstore"
)

var errClosed = errors.New("the job has ended")

// Store is the server's half: an objstore.Store whose operations a client performs. After the client disappears or
// violates the protocol, all operations fail with objstore.ErrUnreachable.
type Store struct {
	label    string
	readOnly bool

	session  context.Context // its cause says why the Store is no longer usable
	end      context.CancelCauseFunc
	watchdog *time.Timer

	slots, putSlots chan struct{}
	queue           chan *operation // to the pending poll

	mu     sync.Mutex // guards the fields below
	lastID uint64
	active map[uint64]*operation
}

var _ objstore.Store = (*Store)(nil)

// NewStore returns a Store that waits for a client. label is the location of the client's store, for messages. The
// caller must pass the client's requests to Exchange, and call Close at the end.
func NewStore(label string, readOnly bool) *Store {
	s := &Store{label: objstore.Printable(label, maxErrorSize), readOnly: readOnly, active: map[uint64]*operation{},
		slots: make(chan struct{}, maxOperations), putSlots: make(chan struct{}, maxPuts), queue: make(chan *operation)}
	s.session, s.end = context.WithCancelCause(context.Background())
	s.watchdog = time.AfterFunc(peerTimeout, func() {
		s.end(fmt.Errorf("the command that provides it has not responded for %v", peerTimeout))
	})
	return s
}

// Close ends all operations and makes the client's Serve return.
func (s *Store) Close() {
	s.end(errClosed)
	s.watchdog.Stop()
}

// String implements objstore.Store.
func (s *Store) String() string { return s.label }

// Put implements objstore.Store.
func (s *Store) Put(ctx context.Context, name string, data []byte) error {
	if s.readOnly {
		return objstore.ReadOnly(s).Put(ctx, name, data)
	}
	if err := objstore.CheckPut(name, data); err != nil {
		return err
	}
	op := s.newOperation(ctx, "write", header{Type: typePut, Name: name, Length: int64(len(data)), Checksum: crc32.ChecksumIEEE(data)})
	op.unsent = data
	if err := send(op, s.putSlots, struct{}{}); err != nil {
		return err
	}
	defer func() { <-s.putSlots }()
	return op.run()
}

// Delete implements objstore.Store.
func (s *Store) Delete(ctx context.Context, name string) error {
	if s.readOnly {
		return objstore.ReadOnly(s).Delete(ctx, name)
	}
	if err := objstore.CheckName(name); err != nil {
		return err
	}
	return s.newOperation(ctx, "delete", header{Type: typeDelete, Name: name}).run()
}

// Get implements objstore.Store.
func (s *Store) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := objstore.CheckGet(name, offset, length); err != nil {
		return nil, err
	}
	op := s.newOperation(ctx, "read", header{Type: typeGet, Name: name, Offset: offset, Length: length})
	if err := op.start(); err != nil {
		return nil, err
	}
	return op, nil
}

// List implements objstore.Store.
func (s *Store) List(ctx context.Context, dir string, fn func(objstore.Object) error) error {
	dir, err := objstore.CheckList(dir)
	if err != nil {
		return err
	}
	op := s.newOperation(ctx, "list", header{Type: typeList, Name: dir})
	if err := op.start(); err != nil {
		return err
	}
	defer op.Close()
	lines := bufio.NewReaderSize(op, maxHeaderSize)
	for {
		line, err := lines.ReadSlice('\n')
		if err == io.EOF && len(line) == 0 {
			return nil
		}
		if err != nil && err != io.EOF && err != bufio.ErrBufferFull {
			return err
		}
		var o listed
		if err != nil || json.Unmarshal(line, &o) != nil || !o.valid(dir) {
			return objstore.NewError(s, "list", dir, nil, errors.New("the command sent an invalid listing"))
		}
		if err := cmp.Or(fn(objstore.Object(o)), ctx.Err()); err != nil {
			return err
		}
	}
}

// Exchange reads one request of the client and writes the reply. ctx must end when the client disconnects. A failure
// is reported by the operations of s.
func (s *Store) Exchange(ctx context.Context, request io.Reader, reply io.Writer) {
	if err := s.exchange(ctx, request, reply); err != nil {
		s.end(fmt.Errorf("lost the connection to the command that provides it: %v", err))
	}
}

func (s *Store) exchange(ctx context.Context, request io.Reader, reply io.Writer) error {
	h, body, err := readHeader(request)
	if err != nil {
		return err
	}
	data, err := io.ReadAll(io.LimitReader(body, pieceSize+1))
	if err != nil {
		return err
	}
	if len(data) > pieceSize || int64(len(data)) != h.Length || crc32.ChecksumIEEE(data) != h.Checksum {
		return errors.New("a message was damaged in transit")
	}
	s.keepAlive()
	var (
		queue  <-chan *operation
		taken  <-chan struct{}
		closed <-chan struct{}
	)
	switch op := s.find(h.ID); {
	case s.session.Err() != nil:
	case h.Type == typePoll:
		queue = s.queue
	case h.Type != typeResult:
		return fmt.Errorf("unknown message type %.20q; use the same version of bsmtpd as the server", h.Type)
	case op == nil:
		return writeType(reply, typeStop)
	default:
		if err := op.deliver(piece{h, data}); err != nil || h.Last {
			return cmp.Or(err, writeType(reply, typeStop))
		}
		taken, closed = op.taken, op.closed
	}
	hold := time.NewTimer(maxHold)
	defer hold.Stop()
	select {
	case op := <-queue:
		return op.writeRequest(reply)
	case <-taken:
		return writeType(reply, typeMore)
	case <-closed:
		return writeType(reply, typeStop)
	case <-hold.C:
		return writeType(reply, typeWait)
	case <-s.session.Done():
		return writeType(reply, typeEnd)
	case <-ctx.Done():
		return errors.New("it disconnected")
	}
}

func writeType(w io.Writer, messageType string) error {
	_, err := w.Write(header{Type: messageType}.encode())
	return err
}

// keepAlive records that the client is still there.
func (s *Store) keepAlive() {
	if s.session.Err() == nil {
		s.watchdog.Reset(peerTimeout)
	}
}

// find returns an active operation, or nil.
func (s *Store) find(id uint64) *operation {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.active[id]
}
