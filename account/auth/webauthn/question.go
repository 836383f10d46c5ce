package webauthn

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"time"

	"bsmtpd/mail"
)

// A question is good for some minutes, on every node that has the key, and nothing is kept of it: it says
// itself when it was asked. That it is answered once only is seen to by who keeps the passkeys.
//
//	time, 8 bytes; random, 16 bytes; HMAC-SHA256 of these and of what it is about
const (
	QuestionLife = 5 * time.Minute
	RandomBytes  = 16

	signedBytes   = 8 + RandomBytes
	questionBytes = signedBytes + sha256.Size
	early         = time.Minute // clocks of nodes differ
)

// Ask makes a question. about is what its answer is good for; secret is the cluster's.
func Ask(secret []byte, about string, random [RandomBytes]byte, now mail.Time) []byte {
	q := append(binary.BigEndian.AppendUint64(nil, uint64(now)), random[:]...)
	return append(q, sign(secret, about, q)...)
}

// Asked is when a question was asked. mail.Denied: it is none of ours, about something else, or too old.
func Asked(secrets [][]byte, about string, question []byte, now mail.Time) (mail.Time, error) {
	if len(question) == questionBytes {
		at := mail.Time(binary.BigEndian.Uint64(question))
		for _, secret := range secrets {
			if age := now.Sub(at); hmac.Equal(sign(secret, about, question[:signedBytes]), question[signedBytes:]) && age >= -early && age <= QuestionLife {
				return at, nil
			}
		}
	}
	return 0, refused("the request has expired; try again")
}

// sign does not use the secret itself, for that signs other things, too.
func sign(secret []byte, about string, q []byte) []byte {
	own := hmac.New(sha256.New, secret)
	own.Write([]byte("questions for passkeys"))
	h := hmac.New(sha256.New, own.Sum(nil))
	h.Write(q)
	h.Write([]byte(about))
	return h.Sum(nil)
}
