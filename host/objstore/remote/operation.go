package remote

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"

	"bsmtpd/host/objstore"
)

// piece is a result and its data.
type piece struct {
	header
	data []byte
}

// operation is one call of a Store. It is also the reader of the data that the client returns.
type operation struct {
	store   *Store
	ctx     context.Context
	verb    string // for objstore.Error
	request header

	pieces    chan piece    // holds the next piece
	taken     chan struct{} // signals that pieces has space again
	closed    chan struct{}
	closeOnce sync.Once

	mu     sync.Mutex // guards unsent
	unsent []byte     // the rest of the object to put; nil after Close

	// Only the caller of the Store uses these.
	unread []byte
	err    error // follows unread
}

func (s *Store) newOperation(ctx context.Context, verb string, request header) *operation {
	return &operation{store: s, ctx: ctx, verb: verb, request: request,
		pieces: make(chan piece, 1), taken: make(chan struct{}, 1), closed: make(chan struct{})}
}

// send sends v to c, unless the operation's context or the session ends first.
func send[T any](op *operation, c chan<- T, v T) error {
	if err := op.interrupted(); err != nil {
		return err
	}
	select {
	case c <- v:
		return nil
	case <-op.ctx.Done():
	case <-op.store.session.Done():
	}
	return op.interrupted()
}

// interrupted returns an error if the operation's context or the session has ended.
func (op *operation) interrupted() error {
	if err := op.ctx.Err(); err != nil || op.store.session.Err() == nil {
		return err
	}
	return objstore.NewError(op.store, op.verb, op.request.Name, objstore.ErrUnreachable, context.Cause(op.store.session))
}

// start passes the operation to the client and waits for the first result. Unless it fails, the caller must call Close.
func (op *operation) start() error {
	s := op.store
	if err := send(op, s.slots, struct{}{}); err != nil {
		return err
	}
	s.mu.Lock()
	s.lastID++
	op.request.ID = s.lastID
	s.active[s.lastID] = op
	s.mu.Unlock()
	if op.err = send(op, s.queue, op); op.err == nil {
		op.receive()
	}
	if op.err != nil && op.err != io.EOF && len(op.unread) == 0 {
		op.Close()
		return op.err
	}
	return nil
}

// run performs an operation that returns no data.
func (op *operation) run() error {
	if err := op.start(); err != nil {
		return err
	}
	defer op.Close()
	if op.err != io.EOF {
		return objstore.NewError(op.store, op.verb, op.request.Name, nil, errors.New("the command sent an invalid result"))
	}
	return nil
}

// receive waits for the next piece.
func (op *operation) receive() {
	select {
	case p := <-op.pieces:
		op.unread = p.data
		switch {
		case p.Error != "":
			op.err = objstore.NewError(op.store, op.verb, op.request.Name, errorKinds[p.Kind], errors.New(objstore.Printable(p.Error, maxErrorSize)))
		case p.Last:
			op.err = io.EOF
		}
		select {
		case op.taken <- struct{}{}:
		default:
		}
	case <-op.closed:
		op.err = fs.ErrClosed
	case <-op.ctx.Done():
		op.err = op.interrupted()
	case <-op.store.session.Done():
		op.err = op.interrupted()
	}
}

// Read implements io.Reader.
func (op *operation) Read(p []byte) (int, error) {
	for len(op.unread) == 0 {
		if op.err != nil {
			return 0, op.err
		}
		op.receive()
	}
	n := copy(p, op.unread)
	op.unread = op.unread[n:]
	return n, nil
}

// Close ends the operation on the server. The client stops when it sends its next result.
func (op *operation) Close() error {
	op.closeOnce.Do(func() {
		op.mu.Lock()
		op.unsent = nil
		op.mu.Unlock()
		op.store.mu.Lock()
		delete(op.store.active, op.request.ID)
		op.store.mu.Unlock()
		close(op.closed)
		<-op.store.slots
	})
	return nil
}

// deliver passes a result to the caller. A result without content only asks whether there is space for the next.
func (op *operation) deliver(p piece) error {
	if len(p.data) == 0 && !p.Last {
		return nil
	}
	select {
	case op.pieces <- p:
		return nil
	default:
		return errors.New("it sent data that was not requested")
	}
}

// writeRequest sends the operation in reply to a poll. It copies the object piece by piece, so that Put can return
// while a write blocks. The client discards an incomplete object.
func (op *operation) writeRequest(w io.Writer) error {
	_, err := w.Write(op.request.encode())
	if op.request.Type != typePut {
		return err
	}
	buf := make([]byte, min(op.request.Length, pieceSize/8)) // small, so that a slow link still meets the write timeout
	for err == nil {
		op.mu.Lock()
		n := copy(buf, op.unsent)
		op.unsent = op.unsent[n:]
		op.mu.Unlock()
		if n == 0 {
			break
		}
		_, err = w.Write(buf[:n])
		op.store.keepAlive()
	}
	return err
}
