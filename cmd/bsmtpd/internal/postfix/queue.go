package postfix

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"

	"bsmtpd/internal/textfile"
)

// Limits on a queue listing.
const (
	maxListingLineBytes = 16 << 20
	maxMessageBytes     = 1 << 36
)

// QueuedMessage is a message in Postfix's queue.
type QueuedMessage struct {
	Position
	Held       bool
	Size       int64
	Recipients []string // those not yet delivered, normalized; virtual aliases are already expanded
}

// ReadQueue yields the messages in the output of "postqueue -j", and ends after an error. name identifies the file in
// positions and errors.
func ReadQueue(r io.Reader, name string) iter.Seq2[QueuedMessage, error] {
	return func(yield func(QueuedMessage, error) bool) {
		for line, err := range textfile.Lines(textfile.NewDecoder(r), maxListingLineBytes) {
			if lineErr := new(textfile.Error); errors.As(err, &lineErr) {
				yield(QueuedMessage{}, fmt.Errorf("%s: %w", Position{name, lineErr.Line}, lineErr.Err))
				return
			}
			if m, err := parseQueuedMessage(line.Text, Position{name, line.Number}); !yield(m, err) || err != nil {
				return
			}
		}
	}
}

func parseQueuedMessage(text string, at Position) (QueuedMessage, error) {
	var j struct {
		Queue      string `json:"queue_name"`
		Size       int64  `json:"message_size"`
		Recipients []struct {
			Address string `json:"address"`
		} `json:"recipients"`
	}
	if json.Unmarshal([]byte(text), &j) != nil || j.Queue == "" || j.Size < 0 || j.Size > maxMessageBytes {
		return QueuedMessage{}, fmt.Errorf(`%s: expected one message as "postqueue -j" lists it`, at)
	}
	m := QueuedMessage{Position: at, Held: j.Queue == "hold", Size: j.Size}
	for _, r := range j.Recipients {
		if r.Address != "" {
			m.Recipients = append(m.Recipients, Normalize(r.Address))
		}
	}
	return m, nil
}
