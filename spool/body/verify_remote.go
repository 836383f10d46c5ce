package body

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// checkRemoteChunk returns an error if the records do not lead to a chunk's data. It does not read the object.
func (r Reader) checkRemoteChunk(c RemoteChunk) error {
	switch p, err := r.Pack(c.Pack); {
	case err != nil:
		return err
	case p == nil:
		return fmt.Errorf("its pack %s in the object store has no record", c.Pack)
	case p.State != PackStored:
		return fmt.Errorf("its pack %s in the object store is not recorded as stored, so the object would be deleted", c.Pack)
	case int64(c.Offset)+int64(c.Size) > p.Size:
		return fmt.Errorf("it lies beyond the end of pack %s in the object store", c.Pack)
	}
	return nil
}

// verifyRemote checks the records of the object store against each other. Its memory is linear in the number of packs.
func (v *verifier) verifyRemote() error {
	actual := map[PackNumber]Pack{} // the sums over each pack's chunks
	return errors.Join(
		v.each(remoteChunkPrefix, func(name, value []byte) error { return v.verifyRemoteChunk(name, value, actual) }),
		v.verifyPacks(actual),
		v.each(packIndexPrefix, v.verifyIndexRecord),
		v.each(reservedPrefix, func(number, _ []byte) error { return v.verifyReservation("a list of chunks", number) }),
		v.each(summaryPrefix, func(id, _ []byte) error {
			chunk, err := v.R.Get(append(append([]byte(remoteChunkPrefix), id...), 0, 0, 0, 0))
			if err == nil && chunk == nil {
				v.ReportLeak("the summary %q belongs to no body in the object store", summaryPrefix+string(id))
			}
			return err
		}),
	)
}

// each calls visit for every record under prefix, with the prefix removed from the key.
func (v *verifier) each(prefix string, visit func(key, value []byte) error) (err error) {
	keys := kv.Prefix(prefix)
	for key, value := range v.R.Scan(keys.From, keys.To, &err) {
		v.OnRecord()
		if err := visit(key[len(prefix):], value); err != nil {
			return err
		}
	}
	return err
}

func (v *verifier) verifyRemoteChunk(name, value []byte, actual map[PackNumber]Pack) error {
	id, ok := ParseChunkName(name)
	if ok && len(value) == reservationLen {
		return v.verifyReservation(fmt.Sprintf("chunk %d of body %s", id.N, id.Body), value)
	}
	c, _ := decodeRemoteChunk(id, value)
	if !ok || c == nil {
		v.ReportLoss("the location record %q in the object store is damaged", remoteChunkPrefix+string(name))
		return nil
	}
	sums := actual[c.Pack]
	sums.count(*c, 1)
	actual[c.Pack] = sums
	indexed, err := v.R.Get(packIndexKey(c.Pack, c.Offset))
	if err == nil && !bytes.HasPrefix(indexed, name) {
		v.ReportLeak("chunk %d of body %s is missing from the index of pack %s, so it would not be compacted or drained", id.N, id.Body, c.Pack)
	}
	return err
}

// verifyReservation checks that the pack with the encoded number is pending.
func (v *verifier) verifyReservation(what string, number []byte) error {
	p, err := packs.Get(v.R, append([]byte(packPrefix), number...))
	if mail.IsUndecodable(err) { // verifyPacks reports it
		return nil
	}
	if err == nil && (p == nil || p.State != PackPending) {
		v.ReportLeak("%s is reserved for an upload that has ended", what)
	}
	return err
}

func (v *verifier) verifyIndexRecord(location, value []byte) error {
	id, ok := ParseChunkName(value[:min(len(value), chunkIDLen)])
	c, err := v.RemoteChunk(id)
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	if key := packIndexPrefix + string(location); !ok || c == nil || string(packIndexKey(c.Pack, c.Offset)) != key {
		v.ReportLeak("the index record %q belongs to no chunk, so its object would never be deleted", key)
	}
	return nil
}

// verifyPacks compares each pack with the sums over its chunks, and the totals with the packs.
func (v *verifier) verifyPacks(actual map[PackNumber]Pack) error {
	var sum RemoteTotals
	err := v.each(packPrefix, func(number, value []byte) error {
		p, err := packs.Decode(append([]byte(packPrefix), number...), value)
		if err != nil || len(number) != 8 {
			v.ReportLeak("the record %q of a pack is damaged", packPrefix+string(number))
			return nil
		}
		sum.Add(*p, 1)
		switch a := actual[PackNumber(binary.BigEndian.Uint64(number))]; {
		case a.Chunks != p.Chunks || a.LiveBytes != p.LiveBytes || a.DataBytes != p.DataBytes:
			v.ReportLeak("pack %s records %d chunks with %d bytes (%d stored), but holds %d with %d bytes (%d stored)",
				p.Number, p.Chunks, p.DataBytes, p.LiveBytes, a.Chunks, a.DataBytes, a.LiveBytes)
		case p.State == PackStored && a.Chunks == 0:
			v.ReportLeak("pack %s holds no mail, but its object would never be deleted", p.Number)
		}
		return nil
	})
	totals, totalsErr := v.RemoteTotals()
	store, storeErr := v.ObjectStore()
	if err := errors.Join(err, totalsErr, storeErr); err != nil {
		return err
	}
	if totals != sum {
		v.ReportLeak("the totals of the object store are %+v, but its packs add up to %+v", totals, sum)
	}
	if store.Mode == StoreOff && len(actual) > 0 {
		v.ReportLoss("%d packs hold mail, but the object store is not recorded as enabled", len(actual))
	}
	return nil
}
