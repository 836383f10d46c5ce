package relay

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"io"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/srs"
)

// FeedbackHeader is the header of outbound mail that holds its encrypted FeedbackID.
const FeedbackHeader = "X-Bsmtpd-Feedback-ID"

// NoFeedbackID is a value of FeedbackHeader that cancels the IDs below it.
const NoFeedbackID = "none"

// CancelFeedbackIDs returns the header to prepend to a received message that is forwarded, or "" if it has no
// FeedbackHeader. Its sender may have copied a customer's ID, so that complaints count against that customer. The ID
// is not removed, because a DKIM signature may cover it.
func CancelFeedbackIDs(msg io.Reader) string {
	if len(mimeparse.Open(msg, mimeparse.Primary).Header.All(FeedbackHeader)) == 0 {
		return ""
	}
	return FeedbackHeader + ": " + NoFeedbackID + "\r\n"
}

// FeedbackID identifies a customer's outbound message in a complaint. Its header is authenticated, so that it cannot
// be forged, and encrypted, because it contains a username. The key is derived from an SRS key, which is retained
// for longer than MaxComplaintAge.
type FeedbackID struct {
	Client     Client          `cbor:"1,keyasint"`
	Submitted  mail.Time       `cbor:"2,keyasint"`
	Recipients CorrespondentID `cbor:"3,keyasint"` // see RecipientsID; reports often omit the recipient
}

// RecipientsID returns the hash of a set of recipients. It ignores case, order and subaddresses (user+tag), which
// one person can vary at will.
func RecipientsID(to []mail.Address) CorrespondentID {
	names := make([]string, len(to))
	for i, a := range to {
		local, _, _ := strings.Cut(a.Local(), "+")
		names[i] = strings.ToLower(local + "@" + string(a.Domain()))
	}
	slices.Sort(names)
	return CorrespondentIDOf(mail.Address(strings.Join(slices.Compact(names), ",")))
}

// Sizes in the header. Its value is hexadecimal, because reporters redact text that resembles the recipient's name.
const (
	feedbackNonceBytes = 12
	feedbackFixedBytes = 8 + 4 // Submitted and Recipients
	feedbackLineDigits = 72
)

// Header returns the complete header, with its final CRLF. secret is the newest SRS key, and nonce must be random.
func (id FeedbackID) Header(secret []byte, nonce [feedbackNonceBytes]byte) string {
	plain := binary.BigEndian.AppendUint64(nil, uint64(id.Submitted))
	plain = append(binary.BigEndian.AppendUint32(plain, uint32(id.Recipients)), id.Client.String()...)
	digits := hex.AppendEncode(nil, feedbackCipher(secret).Seal(slices.Clone(nonce[:]), nonce[:], plain, nil))
	var b strings.Builder
	b.WriteString(FeedbackHeader + ":")
	for line := range slices.Chunk(digits, feedbackLineDigits) {
		b.WriteString(" " + string(line) + "\r\n")
	}
	return b.String()
}

// ParseFeedbackID decrypts the value of a FeedbackHeader, and reports whether it was made with one of the keys.
func ParseFeedbackID(value string, keys srs.Keys) (FeedbackID, bool) {
	sealed, err := hex.DecodeString(strings.Join(strings.Fields(value), ""))
	if err != nil || len(sealed) < feedbackNonceBytes {
		return FeedbackID{}, false
	}
	for _, secret := range keys {
		plain, err := feedbackCipher(secret).Open(nil, sealed[:feedbackNonceBytes], sealed[feedbackNonceBytes:], nil)
		if err != nil || len(plain) < feedbackFixedBytes {
			continue
		}
		client, err := ParseClient(string(plain[feedbackFixedBytes:]))
		return FeedbackID{client, mail.Time(binary.BigEndian.Uint64(plain)), CorrespondentID(binary.BigEndian.Uint32(plain[8:]))}, err == nil
	}
	return FeedbackID{}, false
}

func feedbackCipher(secret []byte) cipher.AEAD {
	key := hmac.New(sha256.New, secret)
	key.Write([]byte(FeedbackHeader))
	block, _ := aes.NewCipher(key.Sum(nil)) // neither call fails for a 32-byte key
	aead, _ := cipher.NewGCM(block)
	return aead
}
