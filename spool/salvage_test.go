package spool

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	"bsmtpd/internal/kv"
)

// The unreadable version of the record may have had an indefinite hold.
func TestSalvageReplacesTheTimedHoldOfAnOutdatedRecord(t *testing.T) {
	s := newScenario(t)
	queue := AccountQueue("jansen")
	id := s.Enqueue("jansen")
	msg, _, _ := s.reader().Message(queue, id)
	msg.Hold = &Hold{By: "test", At: s.now, Until: s.now.Add(time.Hour)}

	tx := kv.NewOverlay(kv.Direct{Store: s.db}) // never applied
	if err := tx.Set(messageKey(queue, id), kv.Encode(msg)); err != nil {
		t.Fatal(err)
	}
	var findings []Finding
	salvage := Salvage{Txn: &Txn{Tx: tx, Now: s.now}, IsOutdated: func([]byte) bool { return true }, Report: func(f Finding) { findings = append(findings, f) }}
	if err := salvage.holdOutdated(); err != nil {
		t.Fatal(err)
	}
	msg, _, err := Reader{R: tx}.Message(queue, id)
	if err != nil || msg.Hold == nil || msg.Hold.Until != 0 || len(findings) != 1 {
		t.Errorf("the hold is %+v, the findings are %+v: %v", msg.Hold, findings, err)
	}
}

func TestSalvageRestoresEachAccountsCopyOfAMessage(t *testing.T) {
	s := newScenario(t)
	id := s.Enqueue("jansen")
	moved, lost := Item{Queue: QuarantineQueue("jansen"), ID: id}, Item{Queue: AccountQueue("devries"), ID: id}
	tx := kv.NewOverlay(kv.Direct{Store: s.db}) // never applied
	salvage := Salvage{Txn: &Txn{Tx: tx}, Gaps: kv.Gaps{{Range: kv.Prefix(idIndexPrefix)}, {Range: kv.Prefix(messagePrefix)}},
		Untraced: func(known func(Item) bool) []Item { return slices.DeleteFunc([]Item{moved, lost}, known) }}
	if err := salvage.indexUntraced(); err != nil {
		t.Fatal(err)
	}
	queues, err := Reader{R: tx}.QueuesContaining(id)
	if want := []QueueName{lost.Queue, AccountQueue("jansen")}; err != nil || !slices.Equal(queues, want) {
		t.Errorf("the index has %v, want %v: %v", queues, want, err)
	}
}

// failingGetTx fails to read one key.
type failingGetTx struct {
	kv.Tx
	key []byte
}

var errInjectedRead = errors.New("injected read error")

func (tx failingGetTx) Get(key []byte) ([]byte, error) {
	if bytes.Equal(key, tx.key) {
		return nil, errInjectedRead
	}
	return tx.Tx.Get(key)
}

// A step that has failed must not be followed by the steps that rely on it.
func TestSalvageStopsAtTheFirstError(t *testing.T) {
	s := newScenario(t)
	queue := AccountQueue("jansen")
	id := s.Enqueue("jansen")
	tx := failingGetTx{kv.NewOverlay(kv.Direct{Store: s.db}), idIndexKey(id, queue)} // never applied
	salvage := Salvage{
		Txn:        &Txn{Tx: tx, Now: s.now},
		Gaps:       kv.Gaps{{Range: kv.Prefix(messagePrefix)}},
		IsOutdated: func([]byte) bool { return true },
		Report:     func(f Finding) { t.Errorf("the salvage continued: %+v", f) },
	}
	if err := salvage.Prepare(nil); !errors.Is(err, errInjectedRead) {
		t.Errorf("got %v, want the read error", err)
	}
}
