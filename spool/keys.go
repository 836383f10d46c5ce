package spool

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows of the spool. Numbers are big-endian, so that keys sort as they do.
//
//	q/<queue>                 Queue
//	s/<time><queue>           cause: the schedule, one row per queue that is to be tried
//	m/<queue>\0<id>           Message
//	i/<id><queue>             nothing: where a message stands
//	B/, b/, g/, own/s/        bodies: see spool/body
//	e/<time><id><queue>       nothing: messages by their expiry
//	o/<id><seq><queue>        Owed
//	tq/<queue>\0<id>          Removed
//	ti/<id><queue>            nothing: where a removed message stands
//	tr/<id><queue>            Removed, as builds put it that did not know tq/
//	te/<time><id><queue>      nothing: removed messages by their expiry
//	to/<queue>\0<time><id>    size: an account's deleted mail by its expiry
//	tu/<queue>                the sum of these sizes
//	x/<scope>                 Hold of a suspension
//	xe/<scope>                when mail to the world was last stopped there, by a suspension or the queue's hold
//	ag/<queue>\0<domain>      DomainLifetimes
//	qt/<queue>                Trouble
//	qa/<queue>\0<kind><hash>  recipients that the queue's server has accepted: see accepted.go
//	qd/<queue>                Digested
//	br/<key>                  Aside: a row of that key, of any package, that did not decode
//	w/sweep                   when the last sweep began
//	w/owed                    the last Seq of an owed bounce
//
// Rows below own/ are this replica's own (local.go, cluster/datadir/local.go). All others are
// the same on every replica, but for the form of b/ (Reader.Canonical).
const (
	queuePrefix       = "q/"
	schedPrefix       = "s/"
	messagePrefix     = "m/"
	idIndexPrefix     = "i/"
	expiryPrefix      = "e/"
	dsnPrefix         = "o/"
	trashPrefix       = "tq/"
	trashIndexPrefix  = "ti/"
	legacyTrashPrefix = "tr/"
	trashExpiryPrefix = "te/"
	suspendPrefix     = "x/"
	holdEndPrefix     = "xe/"
	lifetimesPrefix   = "ag/"
	problemPrefix     = "qt/"
	digestPrefix      = "qd/"
	damagedPrefix     = kv.CorruptPrefix
	sweepKey          = "w/sweep"
	dsnSeqKey         = "w/owed"

	deletedIndexPrefix = "to/"
	deletedBytesPrefix = "tu/"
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

func digestKey(q QueueName) []byte { return append([]byte(digestPrefix), q...) }

func suspendKey(s Scope) []byte { return append([]byte(suspendPrefix), s...) }

func holdEndKey(s Scope) []byte { return append([]byte(holdEndPrefix), s...) }

// cutU64 takes a number off the front of a key's rest.
func cutU64(b []byte) (uint64, []byte, error) {
	if len(b) < 8 {
		return 0, nil, fmt.Errorf("key is %d bytes too short", 8-len(b))
	}
	return binary.BigEndian.Uint64(b), b[8:], nil
}

// parseTimedKey splits the key of an expiry row.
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

// damagedError is the error for a row that does not decode: damage on the disk or
// an older build that does not know a newer field.
func damagedError(what string, err error) error {
	return &mail.Error{Op: "spool", Kind: mail.Broken, Err: fmt.Errorf("%s is damaged: %w", what, err)}
}

func invalidf(format string, args ...any) error {
	return &mail.Error{Op: "spool", Kind: mail.Invalid, Err: fmt.Errorf(format, args...)}
}

// truncateText shortens another side's words to what is kept.
func truncateText(s string) string {
	if len(s) > MaxReplyTextBytes {
		s = strings.ToValidUTF8(s[:MaxReplyTextBytes], "")
	}
	return s
}

// deletePrefix deletes rows of a kind, at most so many.
func deletePrefix(tx kv.Tx, prefix string, limit int) (deleted int, err error) {
	return deletePrefixFunc(tx, prefix, limit, func([]byte) bool { return true })
}

// deletePrefixFunc deletes rows of a kind with one of those values, at most so many.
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
