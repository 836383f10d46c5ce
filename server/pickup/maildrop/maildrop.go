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
	DefaultDir = "/var/spool/bsmtpd" // if nobody says where
	Suffix     = ".mail"
)

// Bounds of a file.
const (
	MaxRecipients    = 1000
	maxEnvelopeBytes = 512 << 10 // bytes of the envelope
	MaxMessageBytes  = 50 << 20  // bytes; the node may take less
	MaxFileBytes     = maxEnvelopeBytes + MaxMessageBytes
)

// Envelope is the envelope of a message. An address without a domain is of this machine.
type Envelope struct {
	Version     int      `json:"bsmtpd"`
	From        *string  `json:"from,omitempty"` // nil: who has written the file; empty: nobody is to hear of it
	FullName    string   `json:"name,omitempty"` // of the sender, for a message without a From field
	To          []string `json:"to"`
	NotifyNever bool     `json:"quiet,omitempty"` // not even of failures (sendmail -N never)
	Size        int      `json:"size"`            // of the message
}

// version is that of the form.
const version = 1

// Encode makes the file of a message.
func Encode(env Envelope, message []byte) ([]byte, error) {
	env.Version, env.Size = version, len(message)
	line, err := json.Marshal(env)
	if err != nil {
		return nil, err
	}
	if len(line) > maxEnvelopeBytes || len(env.To) > MaxRecipients {
		return nil, fmt.Errorf("too many recipients (%d); the limit is %d", len(env.To), MaxRecipients)
	}
	return append(append(line, '\n'), message...), nil
}

// Decode reads what Write has made. Anybody may have written the file.
func Decode(file []byte) (env Envelope, message []byte, err error) {
	line, _, ok := bytes.Cut(file[:min(len(file), maxEnvelopeBytes+1)], []byte{'\n'})
	if !ok {
		return env, nil, errors.New("the file does not begin with a line of JSON")
	}
	message = file[len(line)+1:]
	err = json.Unmarshal(line, &env)
	switch {
	case err != nil:
		return env, nil, fmt.Errorf("invalid envelope on the first line: %w", err)
	case env.Version != version:
		return env, nil, fmt.Errorf("file format is version %d, but this server supports version %d; check that the sendmail command is from the same release", env.Version, version)
	case env.Size != len(message):
		return env, nil, fmt.Errorf("the message has %d bytes instead of %d", len(message), env.Size)
	case len(env.To) == 0 || len(env.To) > MaxRecipients:
		return env, nil, fmt.Errorf("the message has %d recipients; 1 to %d are allowed", len(env.To), MaxRecipients)
	}
	return env, message, nil
}
