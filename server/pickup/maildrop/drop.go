// Package maildrop is the form in which local programs leave mail for the node: a file with a line of
// JSON, and the message behind it.
package maildrop

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
)

// Where and how files are left. Others have another name while they are written.
const (
	Dir    = "/var/spool/bsmtpd" // if nobody says where
	Suffix = ".mail"
)

// Bounds of a file.
const (
	MaxRecipients = 1000
	maxHead       = 512 << 10 // bytes of the envelope
	MaxMessage    = 50 << 20  // bytes; the node may take less
	MaxFile       = maxHead + MaxMessage
)

// Letter is the envelope of a message. An address without a domain is of this machine.
type Letter struct {
	Version int      `json:"bsmtpd"`
	From    *string  `json:"from,omitempty"` // nil: who has written the file; empty: nobody is to hear of it
	Name    string   `json:"name,omitempty"` // of the sender, for a message without a From field
	To      []string `json:"to"`
	Quiet   bool     `json:"quiet,omitempty"` // not even of failures (sendmail -N never)
	Size    int      `json:"size"`            // of the message
}

// version is that of the form.
const version = 1

// Write makes the file of a message.
func Write(l Letter, message []byte) ([]byte, error) {
	l.Version, l.Size = version, len(message)
	head, err := json.Marshal(l)
	if err != nil {
		return nil, err
	}
	if len(head) > maxHead || len(l.To) > MaxRecipients {
		return nil, fmt.Errorf("too many recipients (%d); the limit is %d", len(l.To), MaxRecipients)
	}
	return append(append(head, '\n'), message...), nil
}

// Read reads what Write has made. Anybody may have written the file.
func Read(file []byte) (l Letter, message []byte, err error) {
	head, _, ok := bytes.Cut(file[:min(len(file), maxHead+1)], []byte{'\n'})
	if !ok {
		return l, nil, errors.New("the file does not begin with a line of JSON")
	}
	message = file[len(head)+1:]
	err = json.Unmarshal(head, &l)
	switch {
	case err != nil:
		return l, nil, fmt.Errorf("invalid envelope on the first line: %w", err)
	case l.Version != version:
		return l, nil, fmt.Errorf("file format is version %d, but this server supports version %d; check that the sendmail command is from the same release", l.Version, version)
	case l.Size != len(message):
		return l, nil, fmt.Errorf("the message has %d bytes instead of %d", len(message), l.Size)
	case len(l.To) == 0 || len(l.To) > MaxRecipients:
		return l, nil, fmt.Errorf("the message has %d recipients; 1 to %d are allowed", len(l.To), MaxRecipients)
	}
	return l, message, nil
}
