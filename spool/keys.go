package spool

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func appendU64(b []byte, n uint64) []byte { return binary.BigEndian.AppendUint64(b, n) }

func queueKey(q QueueName) []byte { return append([]byte(queuePrefix), q...) }

func schedKey(at mail.Time, q QueueName) []byte {
	return append(appendU64([]byte(schedPrefix), uint64(at)), q...)
}

func messageKeyPrefix(q QueueName) []byte {
	return append(append([]byte(messagePrefix), q...), 0)
}

func messageKey(q QueueName, id mail.ID) []byte { return appendU64(messageKeyPrefix(q), uint64(id)) }

func idIndexKey(id mail.ID, q QueueName) []byte {
	return append(appendU64([]byte(idIndexPrefix), uint64(id)), q...)
}

func timedKey(prefix string, at mail.Time, id mail.ID, q QueueName) []byte {
	return append(appendU64(appendU64([]byte(prefix), uint64(at)), uint64(id)), q...)
}

func dsnKey(k DSNKey) []byte {
	return append(appendU64(appendU64([]byte(dsnPrefix), uint64(k.ID)), k.Seq), k.Queue...)
}

func trashKey(q QueueName, id mail.ID) []byte {
	return appendU64(append(append([]byte(trashPrefix), q...), 0), uint64(id))
}

func trashIndexKey(id mail.ID, q QueueName) []byte {
	return append(appendU64([]byte(trashIndexPrefix), uint64(id)), q...)
}

func legacyTrashKey(id mail.ID, q QueueName) []byte {
	return append(appendU64([]byte(legacyTrashPrefix), uint64(id)), q...)
}

func deletedIndexKey(it Item, until mail.Time) []byte {
	return timedKey(deletedIndexPrefix+string(it.Queue)+"\x00", until, it.ID, "")
}

func deletedBytesKey(q QueueName) []byte { return append([]byte(deletedBytesPrefix), q...) }

func lifetimesKey(q QueueName, d mail.Domain) []byte {
	return []byte(lifetimesPrefix + string(q) + "\x00" + string(d))
}

func problemKey(q QueueName) []byte { return append([]byte(problemPrefix), q...) }

func downtimeKey(q QueueName) []byte { return append([]byte(downtimePrefix), q...) }

func digestKey(q QueueName) []byte { return append([]byte(digestPrefix), q...) }

func suspendKey(s SuspensionScope) []byte { return append([]byte(suspendPrefix), s...) }

func holdEndKey(s SuspensionScope) []byte { return append([]byte(holdEndPrefix), s...) }

// cutU64 decodes a big-endian uint64 from the start of b, and returns it and the remaining bytes.
func cutU64(b []byte) (uint64, []byte, error) {
	if len(b) < 8 {
		return 0, nil, fmt.Errorf("key is %d bytes too short", 8-len(b))
	}
	return binary.BigEndian.Uint64(b), b[8:], nil
}

// parseTimedKey parses an expiry index key made by timedKey.
func parseTimedKey(prefix string, key []byte) (at mail.Time, id mail.ID, q QueueName, err error) {
	t, rest, err := cutU64(key[len(prefix):])
	if err != nil {
		return 0, 0, "", err
	}
	n, rest, err := cutU64(rest)
	return mail.Time(t), mail.ID(n), QueueName(rest), err
}

func prefixRange(prefix []byte) (lower, upper []byte) { return prefix, kv.PrefixEnd(prefix) }

// keyAfter is the smallest key greater than key.
func keyAfter(key []byte) []byte { return append(key[:len(key):len(key)], 0) }

// damagedError returns the error for an undecodable record. The cause is either corruption or a field that is too
// new for this build.
func damagedError(what string, err error) error {
	return &mail.Error{Op: "spool", Kind: mail.Broken, Err: fmt.Errorf("%s is damaged: %w", what, err)}
}

func invalidf(format string, args ...any) error {
	return &mail.Error{Op: "spool", Kind: mail.Invalid, Err: fmt.Errorf(format, args...)}
}

// truncateText shortens s to at most MaxReplyTextBytes without splitting a UTF-8 sequence.
func truncateText(s string) string { return mail.Shorten(s, MaxReplyTextBytes, "") }

// deletePrefixFunc deletes at most limit records under prefix whose value satisfies match.
func deletePrefixFunc(tx kv.Tx, prefix string, limit int, match func(value []byte) bool) (deleted int, err error) {
	var keys [][]byte
	lower, upper := prefixRange([]byte(prefix))
	for k, v := range tx.Scan(lower, upper, &err) {
		if !match(v) {
			continue
		}
		if keys = append(keys, bytes.Clone(k)); len(keys) == limit {
			break
		}
	}
	for _, k := range keys {
		err = errors.Join(err, tx.Delete(k))
	}
	return len(keys), err
}
