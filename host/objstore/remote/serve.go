package remote

import (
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

// Exchange sends a request to the server's [Store.Exchange] and returns the reply. It is called concurrently. It must
// not repeat a request that may have arrived.
type Exchange func(ctx context.Context, request []byte) (reply io.ReadCloser, err error)

var (
	errStopped = errors.New("the server ended the operation")
	errSilent  = fmt.Errorf("the server has not responded for %v", peerTimeout)
)

// client is the state of Serve.
type client struct {
	store    objstore.Store
	exchange Exchange
	end      context.CancelCauseFunc

	slots, putSlots chan struct{}
	running         sync.WaitGroup
}

// Serve performs the operations of a server's Store on store. It returns nil when the server closes its Store, and an
// error when an exchange fails or ctx ends. It first cancels and awaits the running operations. To keep the server
// from writing, pass an objstore.ReadOnly store.
func Serve(ctx context.Context, store objstore.Store, exchange Exchange) error {
	// The server enforces its limits, but does not count operations that it has abandoned.
	c := &client{store: store, exchange: exchange, slots: make(chan struct{}, 2*maxOperations), putSlots: make(chan struct{}, maxPuts)}
	ctx, c.end = context.WithCancelCause(ctx)
	for ctx.Err() == nil {
		if err := c.poll(ctx); err != nil {
			c.end(err)
		}
	}
	c.running.Wait()
	if err := context.Cause(ctx); err != errClosed {
		return err
	}
	return nil
}

// call performs one exchange and passes the reply to handle. It fails if the server is silent for peerTimeout.
func (c *client) call(ctx context.Context, h header, data []byte, handle func(header, io.Reader) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	watchdog := time.AfterFunc(peerTimeout, func() { c.end(errSilent) })
	defer watchdog.Stop()
	h.Length, h.Checksum = int64(len(data)), crc32.ChecksumIEEE(data)
	body, err := c.exchange(ctx, append(h.encode(), data...))
	if err != nil {
		return err
	}
	defer body.Close()
	reply, rest, err := readHeader(watchedReader{body, watchdog})
	switch {
	case err != nil:
		return fmt.Errorf("lost the connection to the server: %w", err)
	case reply.Type == typeEnd:
		return errClosed
	}
	if err := handle(reply, rest); err != nil {
		return err
	}
	_, _ = rest.Read(make([]byte, 1)) // reaching EOF lets the connection be reused
	return nil
}

// watchedReader restarts a timer after each read.
type watchedReader struct {
	io.Reader
	watchdog *time.Timer
}

func (r watchedReader) Read(p []byte) (int, error) {
	defer r.watchdog.Reset(peerTimeout)
	return r.Reader.Read(p)
}

func acquire(ctx context.Context, slots chan struct{}) error {
	select {
	case slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// poll waits for one operation and starts it. An error ends Serve, so it need not release slots.
func (c *client) poll(ctx context.Context) error {
	return c.call(ctx, header{Type: typePoll}, nil, func(op header, body io.Reader) (err error) {
		if op.Type == typeWait {
			return nil
		}
		if err := acquire(ctx, c.slots); err != nil {
			return err
		}
		var object []byte
		if op.Type == typePut {
			if object, err = c.readObject(ctx, op, body); err != nil {
				return err
			}
		}
		c.running.Go(func() {
			defer func() { <-c.slots }()
			out := &resultWriter{client: c, ctx: ctx, id: op.ID}
			out.finish(c.perform(ctx, op, object, out))
		})
		return nil
	})
}

// readObject takes a put slot and reads the object to put. The result is short if the server abandoned the put.
func (c *client) readObject(ctx context.Context, op header, body io.Reader) ([]byte, error) {
	if op.Length < 0 || op.Length > objstore.MaxObjectSize {
		return nil, fmt.Errorf("the server sent an object of %d bytes", op.Length)
	}
	if err := acquire(ctx, c.putSlots); err != nil {
		return nil, err
	}
	object := make([]byte, op.Length)
	n, _ := io.ReadFull(body, object) // perform reports a short object
	return object[:n], nil
}

// perform runs an operation and writes its data to out. It validates the arguments, because the store may not.
func (c *client) perform(ctx context.Context, op header, object []byte, out *resultWriter) error {
	switch op.Type {
	case typePut:
		defer func() { <-c.putSlots }()
		if int64(len(object)) != op.Length || crc32.ChecksumIEEE(object) != op.Checksum {
			return objstore.NewError(c.store, "write", op.Name, objstore.ErrUnreachable, errors.New("the object was damaged on its way from the server"))
		}
		if err := objstore.CheckName(op.Name); err != nil {
			return err
		}
		return c.store.Put(ctx, op.Name, object)
	case typeDelete:
		if err := objstore.CheckName(op.Name); err != nil {
			return err
		}
		return c.store.Delete(ctx, op.Name)
	case typeGet:
		if err := objstore.CheckGet(op.Name, op.Offset, op.Length); err != nil {
			return err
		}
		r, err := c.store.Get(ctx, op.Name, op.Offset, op.Length)
		if err != nil {
			return err
		}
		defer r.Close()
		_, err = io.Copy(out, r)
		return err
	case typeList:
		if _, err := objstore.CheckList(op.Name); err != nil {
			return err
		}
		lines := json.NewEncoder(out)
		return c.store.List(ctx, op.Name, func(o objstore.Object) error { return lines.Encode(listed(o)) })
	}
	return fmt.Errorf("unknown operation %.20q; use the same version of bsmtpd as the server", op.Type)
}

// resultWriter sends an operation's data in pieces, and then its outcome.
type resultWriter struct {
	client  *client
	ctx     context.Context
	id      uint64
	pending []byte
	stopped bool
}

func (w *resultWriter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0 && !w.stopped; {
		n := min(len(rest), pieceSize-len(w.pending))
		w.pending, rest = append(w.pending, rest[:n]...), rest[n:]
		if len(rest) > 0 {
			w.flush(header{})
		}
	}
	if w.stopped {
		return 0, errStopped
	}
	return len(p), nil
}

func (w *resultWriter) finish(err error) {
	h := header{Last: true}
	if err != nil {
		h.setError(err)
	}
	w.flush(h)
}

// flush sends the pending data and waits until the server accepts more.
func (w *resultWriter) flush(h header) {
	h.Type, h.ID = typeResult, w.id
	for answer := typeWait; answer == typeWait && !w.stopped; {
		err := w.client.call(w.ctx, h, w.pending, func(reply header, _ io.Reader) error {
			answer = reply.Type
			return nil
		})
		if err != nil {
			w.client.end(err)
		}
		w.pending = w.pending[:0]
		w.stopped = err != nil || h.Last || answer != typeWait && answer != typeMore
	}
}
