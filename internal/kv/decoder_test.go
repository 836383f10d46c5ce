package kv

import (
	"bytes"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"bsmtpd/internal/cborscan"
	"bsmtpd/test/tier"
)

// wideRecord adds further types to those of testRecord.
type wideRecord struct {
	Skipped string             `cbor:"-"`
	Record  testRecord         `cbor:"1,keyasint"`
	Small   int8               `cbor:"2,keyasint"`
	Port    uint16             `cbor:"3,keyasint"`
	Addrs   []netip.Addr       `cbor:"4,keyasint"`
	Network *netip.Prefix      `cbor:"5,keyasint"`
	Pair    [2]int             `cbor:"6,keyasint"`
	Data    []byte             `cbor:"7,keyasint"`
	Time    time.Time          `cbor:"30,keyasint,omitzero"`
	ByName  *struct{ Int int } `cbor:"31,keyasint,omitempty"`
}

var supportedRecords = []wideRecord{
	{},
	{Addrs: []netip.Addr{}, Data: []byte{}},
	{Record: testRecord{Text: "a\xff", N: -300, Bytes: []byte{1}, List: []testRecord{{N: 1 << 40}}, Code: [3]uint8{5, 2, 2}, Ptr: &testRecord{}, Big: 1 << 63, Bool: true},
		Small: -128, Port: 65535, Addrs: []netip.Addr{{}, netip.MustParseAddr("192.0.2.1")}, Network: new(netip.MustParsePrefix("192.0.2.0/24")), Pair: [2]int{1, 2}},
}

func checkDecoder(t *testing.T, decode Decoder[wideRecord], data []byte) {
	var got, want wideRecord
	gotErr, wantErr := decode(data, &got), Decode(data, &want)
	if (gotErr == nil) != (wantErr == nil) || !reflect.DeepEqual(got, want) {
		t.Fatalf("%x: got %+v, %v; want %+v, %v", data, got, gotErr, want, wantErr)
	}
}

// Older builds in the same cluster use only Decode, so any difference would make replicas diverge.
func TestDecoderAgreesWithDecodeAfterAnyChangeOfOneByte(t *testing.T) {
	tier.LongUnderRace(t)
	decode := NewDecoder[wideRecord]()
	for _, record := range supportedRecords {
		data := Encode(record)
		if !cborscan.NewDecoder(reflect.TypeFor[wideRecord]()).Decode(data, new(wideRecord)) {
			t.Errorf("the fast decoder does not support %+v", record)
		}
		for i := range data {
			checkDecoder(t, decode, data[:i])
			changed := bytes.Clone(data)
			for b := range 256 {
				changed[i] = byte(b)
				checkDecoder(t, decode, changed)
			}
		}
	}
}

func FuzzDecoder(f *testing.F) {
	for _, record := range supportedRecords {
		f.Add(Encode(record))
	}
	f.Add(Encode(wideRecord{Port: 1, Time: time.Unix(1e9, 0), ByName: &struct{ Int int }{1}}))
	decode := NewDecoder[wideRecord]()
	f.Fuzz(func(t *testing.T, data []byte) { checkDecoder(t, decode, data) })
}

func BenchmarkDecoder(b *testing.B) {
	data := Encode(supportedRecords[2])
	for name, decode := range map[string]Decoder[wideRecord]{
		"Decoder": NewDecoder[wideRecord](),
		"Decode":  func(data []byte, dst *wideRecord) error { return Decode(data, dst) },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				decode(data, new(wideRecord))
			}
		})
	}
}
