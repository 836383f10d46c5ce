package postfix

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"bsmtpd/internal/textfile"
)

// Limits on a queue listing.
const (
	maxListingLineBytes = 64 << 20
	maxQueuedMessages   = 10_000_000
	maxMessageBytes     = 1 << 36
)

// QueuedMessage is a message in Postfix's queue.
type QueuedMessage struct {
	Position
	Held       bool
	Size       int64
	Recipients []string // those not yet delivered, normalized; virtual aliases are already expanded
}

// ReadQueue reads the output of "postqueue -j". name identifies the file in positions and errors.
func ReadQueue(r io.Reader, name string) ([]QueuedMessage, error) {
	var queue []QueuedMessage
	for line, err := range textfile.Lines(textfile.NewDecoder(r), maxListingLineBytes) {
		if lineErr := new(textfile.Error); errors.As(err, &lineErr) {
			return nil, fmt.Errorf("%s: %w", Position{name, lineErr.Line}, lineErr.Err)
		}
		var j struct {
			Queue      string `json:"queue_name"`
			Size       int64  `json:"message_size"`
			Recipients []struct {
				Address string `json:"address"`
			} `json:"recipients"`
		}
		at := Position{name, line.Number}
		if json.Unmarshal([]byte(line.Text), &j) != nil || j.Queue == "" || j.Size < 0 || j.Size > maxMessageBytes {
			return nil, fmt.Errorf(`%s: expected one message as "postqueue -j" lists it`, at)
		}
		if len(queue) == maxQueuedMessages {
			return nil, fmt.Errorf("%s: more than %d messages", at, maxQueuedMessages)
		}
		m := QueuedMessage{Position: at, Held: j.Queue == "hold", Size: j.Size}
		for _, r := range j.Recipients {
			m.Recipients = append(m.Recipients, Normalize(r.Address))
		}
		queue = append(queue, m)
	}
	return queue, nil
}
