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

// The keys and values of the spool's records. Numbers are big-endian, so that keys sort numerically.
//
//	q/<queue>                 Queue
//	s/<time><queue>           Cause: the schedule, with one record for each queue that awaits an attempt
//	m/<queue>\0<id>           Message
//	i/<id><queue>             empty: index of messages by ID
//	B/, b/, g/, O, own/s/     bodies: see spool/body
//	e/<time><id><queue>       empty: index of messages by expiry
//	o/<id><seq><queue>        PendingDSN
//	tq/<queue>\0<id>          TrashEntry
//	ti/<id><queue>            empty: index of the trash by ID
//	tr/<id><queue>            TrashEntry, in the legacy layout of builds without tq/
//	te/<time><id><queue>      empty: index of the trash by expiry
//	to/<queue>\0<time><id>    size: index of an account's deleted mail by expiry
//	tu/<queue>                the sum of these sizes
//	x/<scope>                 Hold of a suspension
//	xe/<scope>                when the last suspension or queue hold of outbound mail ended
//	ag/<queue>\0<domain>      DomainLifetimes
//	qt/<queue>                DeliveryProblem
//	qa/<queue>\0<kind><hash>  recipients that the queue's server has accepted: see accepted.go
//	qd/<queue>                DigestPosition
//	br/<key>                  DamagedRecord: an undecodable record of any package, under its original key
//	w/sweep                   when the last sweep began
//	w/owed                    the last DSNKey.Seq assigned
//
// Records under own/ are local to this replica (local.go, cluster/disk/datadir/local.go). All others are identical on
// every replica, except for the representation of b/ (see Reader.Canonical).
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
func truncateText(s string) string {
	if len(s) > MaxReplyTextBytes {
		s = strings.ToValidUTF8(s[:MaxReplyTextBytes], "")
	}
	return s
}

// deletePrefix deletes at most limit records under prefix.
func deletePrefix(tx kv.Tx, prefix string, limit int) (deleted int, err error) {
	return deletePrefixFunc(tx, prefix, limit, func([]byte) bool { return true })
}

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

// ParseContentKey returns the message of a key in a queue or its trash. For the key of a queue's digest position, it
// returns only the queue. ok is false for all other keys.
func ParseContentKey(key string) (it Item, ok bool) {
	n := strings.IndexByte(key, '/') + 1
	switch key[:n] {
	case digestPrefix:
		return Item{Queue: QueueName(key[n:])}, true
	case messagePrefix, trashPrefix:
		name, rest, _ := strings.Cut(key[n:], "\x00")
		id, _, err := cutU64([]byte(rest))
		return Item{Queue: QueueName(name), ID: mail.ID(id)}, err == nil
	}
	return Item{}, false
}
