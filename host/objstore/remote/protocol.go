// Package remote lets the server use an objstore.Store that one of its clients has opened. The server uses a [Store],
// and the client calls [Serve].
//
// The client starts every exchange, which is one HTTP request and its response. Neither side streams while the other
// does, and requests are small, so that reverse proxies need no configuration. There are two kinds of exchange:
//
//   - A poll waits for the next operation. The reply to a put includes the object. One poll is always pending, and an
//     idle one is answered after a few seconds, so each side notices when the other disappears.
//   - A result carries an operation's outcome, or the next piece of an object or listing. The reply is held until the
//     server has space for another piece.
//
// A message is one line of JSON followed by its data.
package remote

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"bsmtpd/host/objstore"
)

// MaxRequestSize is the size limit of the request in an exchange.
const MaxRequestSize = maxHeaderSize + pieceSize

const (
	maxHeaderSize = 16 << 10
	maxErrorSize  = 1 << 10
	pieceSize     = 512 << 10

	maxOperations = 32 // in progress, including open readers
	maxPuts       = 4  // in progress; the client holds their objects in memory

	maxHold     = 5 * time.Second  // how long the server holds a reply
	peerTimeout = 60 * time.Second // silence after which the other side is considered gone
)

// Types of message.
const (
	// From the client.
	typePoll   = "poll"
	typeResult = "result"

	// In reply to a poll.
	typePut    = "put"
	typeGet    = "get"
	typeList   = "list"
	typeDelete = "delete"

	// In reply to a result.
	typeMore = "more" // send the next piece
	typeStop = "stop" // the operation is over

	// In reply to either.
	typeWait = "wait" // ask again, without data
	typeEnd  = "end"  // the Store is closed
)

// header is the first line of a message.
type header struct {
	Type string `json:"type"`
	ID   uint64 `json:"id,omitempty"` // of the operation

	Name     string `json:"name,omitempty"`
	Offset   int64  `json:"offset,omitempty"`
	Length   int64  `json:"length,omitempty"`   // of the range to get, or of the message's data
	Checksum uint32 `json:"checksum,omitempty"` // CRC-32 of the message's data

	Last  bool   `json:"last,omitempty"` // this result ends the operation
	Error string `json:"error,omitempty"`
	Kind  string `json:"kind,omitempty"` // a key of errorKinds
}

var errorKinds = map[string]error{
	"not-found":   objstore.ErrNotFound,
	"full":        objstore.ErrFull,
	"denied":      objstore.ErrDenied,
	"unreachable": objstore.ErrUnreachable,
	"invalid":     objstore.ErrInvalid,
}

// listed is one line of a listing's data.
type listed struct {
	Name     string    `json:"name"`
	Size     int64     `json:"size"`
	Modified time.Time `json:"modified"`
	Foreign  bool      `json:"foreign,omitempty"`
}

// valid reports whether a listing of dir may contain o.
func (o listed) valid(dir string) bool {
	if o.Foreign {
		return dir == "" && o.Name == objstore.Printable(o.Name, objstore.MaxNameLength)
	}
	object, ok := objstore.Describe(dir, o.Name, o.Size, o.Modified)
	return ok && !object.Foreign && o.Size >= 0
}

func (h header) encode() []byte {
	line, _ := json.Marshal(h) // has only strings, numbers and booleans
	return append(line, '\n')
}

// readHeader returns a message's header and a reader for its data.
func readHeader(r io.Reader) (h header, data io.Reader, err error) {
	buffered := bufio.NewReaderSize(r, maxHeaderSize)
	line, err := buffered.ReadSlice('\n')
	if err == nil {
		err = json.Unmarshal(line, &h)
	}
	if err != nil {
		return h, nil, fmt.Errorf("incomplete or invalid message: %v", err)
	}
	return h, buffered, nil
}

// setError stores the kind and the cause of err in a result. The receiver adds the operation and the location.
func (h *header) setError(err error) {
	for name, kind := range errorKinds {
		if errors.Is(err, kind) {
			h.Kind = name
		}
	}
	if e, ok := errors.AsType[*objstore.Error](err); ok && e.Err != nil {
		err = e.Err
	} else if ok && e.Kind != nil {
		err = e.Kind
	}
	h.Error = objstore.Printable(err.Error(), maxErrorSize)
}
