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
//	ag/<queue>\0<domain>      DomainAges
//	qt/<queue>                Trouble
//	qa/<queue>\0<kind><hash>  recipients that the queue's server has accepted: see accepted.go
//	qd/<queue>                Digested
//	br/<key>                  Aside: a row of that key, of any package, that did not decode
//	w/sweep                   when the last sweep began
//	w/owed                    the last Seq of an owed bounce
//
// Rows below own/ are this replica's own (own.go, cluster/datadir/own.go). All others are
// the same on every replica, but for the form of b/ (Reader.Canonical).
const (
	queuePrefix   = "q/"
	schedPrefix   = "s/"
	messagePrefix = "m/"
	wherePrefix   = "i/"
	expiryPrefix  = "e/"
	owedPrefix    = "o/"
	binPrefix     = "tq/"
	binWhere      = "ti/"
	trashPrefix   = "tr/"
	trashExpiry   = "te/"
	suspendPrefix = "x/"
	endPrefix     = "xe/"
	agesPrefix    = "ag/"
	troublePrefix = "qt/"
	digestPrefix  = "qd/"
	asidePrefix   = kv.CorruptPrefix
	sweepKey      = "w/sweep"
	owedSeqKey    = "w/owed"

	deletedIndexPrefix = "to/"
	deletedBytesPrefix = "tu/"
)

func u64(b []byte, n uint64) []byte { return binary.BigEndian.AppendUint64(b, n) }

func queueKey(q QueueName) []byte { return append([]byte(queuePrefix), q...) }

func schedKey(at mail.Time, q QueueName) []byte {
	return append(u64([]byte(schedPrefix), uint64(at)), q...)
}

func messagesKey(q QueueName) []byte {
	return append(append([]byte(messagePrefix), q...), 0)
}

func messageKey(q QueueName, id mail.ID) []byte { return u64(messagesKey(q), uint64(id)) }

func whereKey(id mail.ID, q QueueName) []byte {
	return append(u64([]byte(wherePrefix), uint64(id)), q...)
}

func timedKey(prefix string, at mail.Time, id mail.ID, q QueueName) []byte {
	return append(u64(u64([]byte(prefix), uint64(at)), uint64(id)), q...)
}

func owedKey(k OwedKey) []byte {
	return append(u64(u64([]byte(owedPrefix), uint64(k.ID)), k.Seq), k.Queue...)
}

func binKey(q QueueName, id mail.ID) []byte {
	return u64(append(append([]byte(binPrefix), q...), 0), uint64(id))
}

func binWhereKey(id mail.ID, q QueueName) []byte {
	return append(u64([]byte(binWhere), uint64(id)), q...)
}

func trashKey(id mail.ID, q QueueName) []byte {
	return append(u64([]byte(trashPrefix), uint64(id)), q...)
}

func deletedIndexKey(it Item, until mail.Time) []byte {
	return timedKey(deletedIndexPrefix+string(it.Queue)+"\x00", until, it.ID, "")
}

func deletedBytesKey(q QueueName) []byte { return append([]byte(deletedBytesPrefix), q...) }

func agesKey(q QueueName, d mail.Domain) []byte {
	return []byte(agesPrefix + string(q) + "\x00" + string(d))
}

func troubleKey(q QueueName) []byte { return append([]byte(troublePrefix), q...) }

func digestKey(q QueueName) []byte { return append([]byte(digestPrefix), q...) }

func suspendKey(s Scope) []byte { return append([]byte(suspendPrefix), s...) }

func endKey(s Scope) []byte { return append([]byte(endPrefix), s...) }

// cutU64 takes a number off the front of a key's rest.
func cutU64(b []byte) (uint64, []byte, error) {
	if len(b) < 8 {
		return 0, nil, fmt.Errorf("key is %d bytes too short", 8-len(b))
	}
	return binary.BigEndian.Uint64(b), b[8:], nil
}

// cutTimed splits the key of an expiry row.
func cutTimed(prefix string, key []byte) (at mail.Time, id mail.ID, q QueueName, err error) {
	t, rest, err := cutU64(key[len(prefix):])
	if err != nil {
		return 0, 0, "", err
	}
	n, rest, err := cutU64(rest)
	return mail.Time(t), mail.ID(n), QueueName(rest), err
}

func prefixRange(prefix []byte) (lower, upper []byte) { return prefix, kv.PrefixEnd(prefix) }

// after is the smallest key greater than key.
func after(key []byte) []byte { return append(key[:len(key):len(key)], 0) }

// brokenRow is the error for a row that does not decode: damage on the disk or
// an older build that does not know a newer field.
func brokenRow(what string, err error) error {
	return &mail.Error{Op: "spool", Kind: mail.Broken, Err: fmt.Errorf("%s is damaged: %w", what, err)}
}

func invalid(format string, args ...any) error {
	return &mail.Error{Op: "spool", Kind: mail.Invalid, Err: fmt.Errorf(format, args...)}
}

// clip shortens another side's words to what is kept.
func clip(s string) string {
	if len(s) > MaxWordsBytes {
		s = strings.ToValidUTF8(s[:MaxWordsBytes], "")
	}
	return s
}

// forgetAll deletes rows of a kind, at most so many.
func forgetAll(tx kv.Tx, prefix string, most int) (gone int, err error) {
	return forgetSome(tx, prefix, most, func([]byte) bool { return true })
}

// forgetSome deletes rows of a kind with one of those values, at most so many.
func forgetSome(tx kv.Tx, prefix string, most int, those func(value []byte) bool) (gone int, err error) {
	var keys [][]byte
	lower, upper := prefixRange([]byte(prefix))
	for k, v := range tx.Scan(lower, upper, &err) {
		if !those(v) {
			continue
		}
		if keys = append(keys, bytes.Clone(k)); len(keys) == most {
			break
		}
	}
	for _, k := range keys {
		err = errors.Join(err, tx.Delete(k))
	}
	return len(keys), err
}
