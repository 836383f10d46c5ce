package history

import (
	"bytes"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// scanLogins searches the attempts of an account and its user mailboxes, starting at the attempt key from. It merges
// their indexes in batches.
func (s *search) scanLogins(from []byte) error {
	logins, start := append([]mail.Login{s.q.Login}, s.q.Mailboxes...), from[len(attemptPrefix):]
	for batchSize := 4 * minIndexBatch; !s.done; batchSize = min(4*batchSize, maxIndexBatch) {
		var keys [][]byte
		for _, login := range logins {
			var err error
			if keys, err = s.mergeIndex(keys, login, start, batchSize); err != nil {
				return err
			}
		}
		if err := s.scanCandidates(&candidates{rest: keys}); err != nil || len(keys) < batchSize {
			return err
		}
		start = append(bytes.Clone(keys[len(keys)-1]), 0)
	}
	return nil
}

// mergeIndex adds a login's attempts at or after start to the sorted keys, and returns the first limit of them. Keys
// lack attemptPrefix.
func (s *search) mergeIndex(keys [][]byte, login mail.Login, start []byte, limit int) (_ [][]byte, err error) {
	prefix := accountKey(login)
	for k := range s.r.R.Scan(append(accountKey(login), start[:min(len(start), idBytes)]...), kv.PrefixEnd(prefix), &err) {
		id, ok := decodeAttemptID(k[len(prefix):])
		if !ok {
			s.page.Damaged++
			continue
		}
		key := attemptKey(login, id)[len(attemptPrefix):]
		if bytes.Compare(key, start) < 0 {
			continue
		}
		i, _ := slices.BinarySearchFunc(keys, key, bytes.Compare)
		if i == limit {
			break
		}
		keys = slices.Insert(keys[:min(len(keys), limit-1)], i, key)
	}
	return keys, err
}
