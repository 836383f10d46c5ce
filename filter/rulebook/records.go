package rulebook

import (
	"encoding/binary"
	"errors"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func recordKey(prefix string, id ID) []byte {
	return binary.BigEndian.AppendUint64([]byte(prefix), uint64(id))
}

// Reader reads rules and their statistics from the state store.
type Reader struct{ R kv.Reader }

func decodeRule(id ID, v []byte) (Rule, error) {
	r := Rule{ID: id}
	err := kv.Decode(v, &r)
	if err == nil {
		err = r.Spec.validate()
	}
	if err != nil {
		return Rule{}, mail.Failf(mail.Broken, "%s is damaged and has no effect; remove it and add it again: %v", id, err)
	}
	return r, nil
}

// Rule returns the rule with the given ID. It fails with mail.NotFound if there is none.
func (r Reader) Rule(id ID) (Rule, error) {
	v, err := r.R.Get(recordKey(rulePrefix, id))
	if err != nil {
		return Rule{}, err
	}
	if v == nil {
		return Rule{}, mail.Failf(mail.NotFound, "there is no %s; for rules that have ended, see: bsmtpd audit list --object rule/%d", id, id)
	}
	return decodeRule(id, v)
}

// Rules returns all rules, oldest first. Undecodable rules are skipped, and the last of their errors is returned in
// damaged.
func (r Reader) Rules() (rules []Rule, damaged, err error) {
	for k, v := range r.R.Scan([]byte(rulePrefix), kv.PrefixEnd([]byte(rulePrefix)), &err) {
		if len(k) != len(rulePrefix)+8 {
			continue
		}
		if rule, derr := decodeRule(ID(binary.BigEndian.Uint64(k[len(rulePrefix):])), v); derr != nil {
			damaged = derr
		} else {
			rules = append(rules, rule)
		}
	}
	return rules, damaged, err
}

// LastID returns the ID of the last rule that was added, or 0 if there has been none.
func (r Reader) LastID() (ID, error) {
	v, err := r.R.Get([]byte(lastIDKey))
	if len(v) != 8 {
		return 0, err
	}
	return ID(binary.BigEndian.Uint64(v)), err
}

// statsTable treats a damaged record as absent.
var statsTable = kv.Table[Stats]{Prefix: statsPrefix}

// Stats returns the statistics of a rule.
func (r Reader) Stats(id ID) (stats Stats, err error) {
	return statsTable.GetOrZero(r.R, recordKey(statsPrefix, id))
}

// HeldMessages iterates over the messages that rules hold or suspend in queue, or in all queues if it is "". It
// skips undecodable records.
func (r Reader) HeldMessages(queue spool.QueueName, err *error) iter.Seq2[ID, spool.Item] {
	return r.ScanHeld(&HeldScan{Queue: queue}, err)
}

// HeldScan limits a scan by Reader.ScanHeld and reports whether it was complete.
type HeldScan struct {
	Queue   spool.QueueName
	Limit   int  // maximum number of messages to examine; 0 for no limit
	Partial bool // set if the scan reached Limit or skipped undecodable records

	scanned int
}

// ScanHeld is like HeldMessages, but takes its queue and limit from s and sets s.Partial.
func (r Reader) ScanHeld(s *HeldScan, err *error) iter.Seq2[ID, spool.Item] {
	reader := spool.Reader{R: r.R}
	canContinue := func(e error) bool {
		if mail.IsUndecodable(e) {
			s.Partial = true
		} else if e != nil {
			*err = e
		}
		return *err == nil
	}
	scanQueue := func(q *spool.Queue, yield func(ID, spool.Item) bool) bool {
		if q.Held == 0 {
			return true
		}
		var aerr error
		for a := range reader.Arrivals(spool.Item{Queue: q.Name}, &aerr) {
			if a.Queue != q.Name {
				break
			}
			if s.scanned++; s.Limit > 0 && s.scanned > s.Limit {
				s.Partial = true
				return false
			}
			if !a.Held {
				continue
			}
			m, _, merr := reader.Message(a.Queue, a.ID)
			if id := HoldingRule(m.Hold); !canContinue(merr) || merr == nil && id != 0 && !yield(id, a.Item) {
				return false
			}
		}
		return canContinue(aerr)
	}
	return func(yield func(ID, spool.Item) bool) {
		var qerr error
		if s.Queue != "" {
			var q spool.Queue
			if q, _, qerr = reader.Queue(s.Queue); qerr == nil {
				scanQueue(&q, yield)
			}
		} else {
			for q := range reader.Queues("", &qerr) {
				if !scanQueue(&q, yield) {
					break
				}
			}
		}
		canContinue(qerr)
	}
}

func putRule(tx kv.Tx, r *Rule) error { return tx.Set(recordKey(rulePrefix, r.ID), kv.Encode(r)) }

func deleteRule(tx kv.Tx, id ID) error {
	return errors.Join(tx.Delete(recordKey(rulePrefix, id)), tx.Delete(recordKey(statsPrefix, id)))
}

func updateStats(tx kv.Tx, id ID, change func(*Stats)) error {
	stats, err := Reader{R: tx}.Stats(id)
	if err != nil {
		return err
	}
	change(&stats)
	return tx.Set(recordKey(statsPrefix, id), kv.Encode(&stats))
}
