package rulebook

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The rows.
//
//	rule/r<id>  Rule
//	rule/t<id>  Tally: one that does not decode begins anew
//	rules       the last ID
const (
	allRows   = "rule/"
	ruleRows  = "rule/r"
	tallyRows = "rule/t"
	lastKey   = "rules"
)

func key(prefix string, id ID) []byte {
	return binary.BigEndian.AppendUint64([]byte(prefix), uint64(id))
}

// Reader reads them.
type Reader struct{ R kv.Reader }

func decode(id ID, v []byte) (Rule, error) {
	r := Rule{ID: id}
	err := kv.Decode(v, &r)
	if err == nil {
		err = r.Terms.possible()
	}
	if err != nil {
		return Rule{}, mail.Fail(mail.Broken, fmt.Sprintf("%s is damaged and has no effect; remove it and add it again: %v", id, err))
	}
	return r, nil
}

// Undecodable reports a row whose bytes are the same on all nodes, and make no sense.
func Undecodable(err error) bool { return mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) }

// Rule reads one; mail.NotFound: there is none.
func (r Reader) Rule(id ID) (Rule, error) {
	v, err := r.R.Get(key(ruleRows, id))
	if err != nil {
		return Rule{}, err
	}
	if v == nil {
		return Rule{}, mail.Fail(mail.NotFound, fmt.Sprintf("there is no %s; for rules that have ended, see: bsmtpd audit list --object rule/%d", id, id))
	}
	return decode(id, v)
}

// Rules reads all, the oldest first. damaged tells of those that do not decode.
func (r Reader) Rules() (all []Rule, damaged, err error) {
	for k, v := range r.R.Scan([]byte(ruleRows), kv.PrefixEnd([]byte(ruleRows)), &err) {
		if len(k) != len(ruleRows)+8 {
			continue
		}
		if one, derr := decode(ID(binary.BigEndian.Uint64(k[len(ruleRows):])), v); derr != nil {
			damaged = derr
		} else {
			all = append(all, one)
		}
	}
	return all, damaged, err
}

// Newest returns the ID of the last rule that was added, or 0 if there has been none.
func (r Reader) Newest() (ID, error) {
	v, err := r.R.Get([]byte(lastKey))
	if len(v) != 8 {
		return 0, err
	}
	return ID(binary.BigEndian.Uint64(v)), err
}

// tallyTable treats a damaged record as absent.
var tallyTable = kv.Table[Tally]{Prefix: tallyRows}

// Tally reads what a rule has done.
func (r Reader) Tally(id ID) (t Tally, err error) {
	return tallyTable.GetOrZero(r.R, key(tallyRows, id))
}

// Kept gives the messages that rules hold or suspend: in one queue, or with "" in all. Rows that do not decode are
// passed over.
func (r Reader) Kept(only spool.QueueName, err *error) iter.Seq2[ID, spool.Item] {
	return r.Search(&Search{Only: only}, err)
}

// Search is for who bounds the work of Kept, or must know whether it has seen all.
type Search struct {
	Only    spool.QueueName
	Most    int  // messages to look at; 0: all
	Partial bool // afterwards: there were more, or rows that do not decode

	looked int
}

// Search is Kept.
func (r Reader) Search(s *Search, err *error) iter.Seq2[ID, spool.Item] {
	rows := spool.Reader{R: r.R}
	fine := func(e error) bool {
		if Undecodable(e) {
			s.Partial = true
		} else if e != nil {
			*err = e
		}
		return *err == nil
	}
	in := func(q *spool.Queue, yield func(ID, spool.Item) bool) bool {
		if q.Held == 0 {
			return true
		}
		var aerr error
		for a := range rows.Arrivals(spool.Item{Queue: q.Name}, &aerr) {
			if a.Queue != q.Name {
				break
			}
			if s.looked++; s.Most > 0 && s.looked > s.Most {
				s.Partial = true
				return false
			}
			if !a.Held {
				continue
			}
			m, _, merr := rows.Message(a.Queue, a.ID)
			if id := Holder(m.Hold); !fine(merr) || merr == nil && id != 0 && !yield(id, a.Item) {
				return false
			}
		}
		return fine(aerr)
	}
	return func(yield func(ID, spool.Item) bool) {
		var qerr error
		if s.Only != "" {
			var q spool.Queue
			if q, _, qerr = rows.Queue(s.Only); qerr == nil {
				in(&q, yield)
			}
		} else {
			for q := range rows.Queues("", &qerr) {
				if !in(&q, yield) {
					break
				}
			}
		}
		fine(qerr)
	}
}

func put(tx kv.Tx, r *Rule) error { return tx.Set(key(ruleRows, r.ID), kv.Encode(r)) }

func drop(tx kv.Tx, id ID) error {
	return errors.Join(tx.Delete(key(ruleRows, id)), tx.Delete(key(tallyRows, id)))
}

func tally(tx kv.Tx, id ID, change func(*Tally)) error {
	t, err := Reader{R: tx}.Tally(id)
	if err != nil {
		return err
	}
	change(&t)
	return tx.Set(key(tallyRows, id), kv.Encode(&t))
}
