package wire

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"bsmtpd/test/measure"
)

// stdJSON encodes v with encoding/json, without HTML escaping or a trailing newline.
func stdJSON(t testing.TB, v any) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		t.Fatal(err)
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}

func noon(us int) time.Time {
	return time.Date(2026, 12, 17, 12, 0, 0, us*1000, time.UTC)
}

var sampleRows = []QueueRow{
	{QueueName: "hold", QueueID: "000000000S002", ArrivalTime: 1, MessageSize: 2, Sender: "a@b.example", Recipients: []Recipient{{Address: "x@y.example"}},
		Account: "jansen", Queue: "account/jansen", Attempts: 3, Failures: 4, NextAttempt: 5},
	{Sender: "é\"\\\n<&>@b.example", Recipients: []Recipient{{Address: "x@y.example", DelayReason: "451 <later>"}, {Address: "\xff@y.example"}}},
	{Recipients: []Recipient{}, ArrivalTime: -1},
	{},
}

var sampleSummaries = []QueueSummary{
	{Queue: "account/jansen", Account: "jansen", Messages: 10, Bytes: 1 << 40, Ages: []int64{0, 1, 0, 0, 0, 0, 0, 0, 0, 9}, Oldest: noon(1), QuotaBytes: 20 << 20,
		UsedBytes: 7, QuotaPercent: 33.3, NextAttempt: noon(0), NextCause: "timer", Active: "n1", Failing: true, Failures: 2, LastAttempt: noon(100), LastCause: "new",
		LastOutcome: "refused", LastWords: "421 later", LastRemote: "192.0.2.1:25", LastBanner: "220 hi", LastSuccess: noon(120), LastLogin: noon(3),
		LastTrigger: noon(4), Debounced: 3, Suspended: "all", HeldMessages: 1},
	{Queue: "out/é.example", LastWords: "\"\x01\xff", QuotaPercent: 1e-9, Hold: &Hold{By: "ops", At: noon(0)}},
	{QuotaPercent: 1e22, Messages: -1},
	{},
}

func TestAppendLineMatchesEncodingJSON(t *testing.T) {
	var all []any
	for i := range sampleRows {
		all = append(all, &sampleRows[i])
	}
	for i := range sampleSummaries {
		all = append(all, &sampleSummaries[i])
	}
	for _, v := range append(all, Progress{Seen: 1}) {
		got, err := AppendLine([]byte("before "), v)
		if want := "before " + string(stdJSON(t, v)); err != nil || string(got) != want {
			t.Errorf("%v\n got %s\nwant %s", err, got, want)
		}
	}
}

// FuzzLine checks that ReadLine agrees with encoding/json, whatever the destination holds from the previous line.
func FuzzLine(f *testing.F) {
	for i := range sampleRows {
		f.Add(stdJSON(f, sampleRows[i]))
	}
	for i := range sampleSummaries {
		f.Add(stdJSON(f, sampleSummaries[i]))
	}
	for _, text := range []string{
		`{"queue_name":"a","queue_name":"b","recipients":[{}],"attempts":01}`,
		`{"attempts":-1,"message_size":9223372036854775807}`,
		`{"Queue":"x","other":[1,2],"attempts":1.5}`,
		`{"recipients":[{"address":"a","address":"b"}],"recipients":[{"delay_reason":"c"}]}`,
		`{"recipients":null,"ages":[],"quota_percent":1.25}`, `{"quota_percent":99999999999999999.9}`, `{"quota_percent":1e2,"failing":false}`,
		`{"oldest":"2026-12-17T12:00:00+01:00"}`, `{"oldest":"yesterday"}`, `{"queue":"a",}`, `{,"queue":"a"}`, `{"queue":"a"}}`, `{"ages":[1,]}`, `{[]}`, ``,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		checkReadMatchesStd(t, text, sampleRows[0])
		checkReadMatchesStd(t, text, sampleSummaries[0])
	})
}

func checkReadMatchesStd[T any](t *testing.T, text []byte, before T) {
	var want T
	werr := json.Unmarshal(text, &want)
	got := before
	err := ReadLine(text, &got)
	if (err == nil) != (werr == nil) {
		t.Fatalf("%s: %v, want %v", text, err, werr)
	}
	if err == nil && !reflect.DeepEqual(got, want) {
		t.Fatalf("%s:\n got %+v\nwant %+v", text, got, want)
	}
}

// visitFields must list every field of its type, or the missing field would not be encoded.
func TestALineHasAllFieldsAndIsReadTheFastWay(t *testing.T) {
	var r QueueRow
	var q QueueSummary
	for _, v := range []any{&r, &q} {
		fillFields(reflect.ValueOf(v).Elem())
	}
	r.Recipients = []Recipient{{Address: "x@y.example", DelayReason: "why"}}
	q.Hold = nil // a hold would force the fallback to encoding/json
	measure.AtMost(t, "allocations per QueueRow", checkRoundTrip(t, r).Allocations, 1)
	measure.AtMost(t, "allocations per QueueSummary", checkRoundTrip(t, q).Allocations, 1)
}

func fillFields(v reflect.Value) {
	for i := range v.NumField() {
		switch f := v.Field(i); f.Interface().(type) {
		case time.Time:
			f.Set(reflect.ValueOf(noon(i)))
		case []int64:
			f.Set(reflect.ValueOf([]int64{1, 2}))
		case RoundBuckets:
			f.Set(reflect.ValueOf(RoundBuckets{1, 2}))
		case bool:
			f.SetBool(true)
		case float64:
			f.SetFloat(12.5)
		case int, int64:
			f.SetInt(int64(i + 1))
		case *Hold, []Recipient:
		default:
			f.SetString("a")
		}
	}
}

// checkRoundTrip writes v as a line and reads it back. It returns the cost of reading.
func checkRoundTrip[T any](t *testing.T, v T) measure.Cost {
	text, err := AppendLine(nil, &v)
	if want := stdJSON(t, v); err != nil || !bytes.Equal(text, want) {
		t.Errorf("%v\n got %s\nwant %s", err, text, want)
	}
	var got T
	cost := measure.Warm(t, 5, func() { err = ReadLine(text, &got) })
	if err != nil || !reflect.DeepEqual(got, v) {
		t.Errorf("got %+v and error %v, want %+v", got, err, v)
	}
	return cost
}
