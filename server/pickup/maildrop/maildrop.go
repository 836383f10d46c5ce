// Package maildrop defines the format of the files in which local programs submit mail: an [Envelope] as one line
// of JSON, followed by the message.
package maildrop

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
)

// Location and suffix of pickup files. A file has a different name while it is being written.
const (
	DefaultDir = "/var/spool/bsmtpd"
	Suffix     = ".mail"
)

// Limits of a pickup file.
const (
	MaxRecipients    = 1000
	maxEnvelopeBytes = 512 << 10
	MaxMessageBytes  = 50 << 20 // the node's limit may be lower
	MaxFileBytes     = maxEnvelopeBytes + MaxMessageBytes
)

// Envelope is the envelope of a submitted message. An address without a domain refers to the local host.
type Envelope struct {
	Version     int      `json:"bsmtpd"`
	From        *string  `json:"from,omitempty"` // nil means the file's owner; empty means the null sender
	FullName    string   `json:"name,omitempty"` // sender's display name, used if there is no From header
	To          []string `json:"to"`
	NotifyNever bool     `json:"quiet,omitempty"` // suppress all DSNs (sendmail -N never)
	Size        int      `json:"size"`            // message length in bytes

	// Submitter is the user on whose behalf the server has written the file. It is ignored in other users' files.
	Submitter *User `json:"submitter,omitempty"`
}

// User is a local user.
type User struct {
	UID  int    `json:"uid"`
	Name string `json:"name,omitempty"`
}

// version is the file format version.
const version = 1

// Encode returns the contents of the pickup file for a message.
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

// Decode parses a file produced by Encode. The input is untrusted, because any local user can write it.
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
