package mail

import (
	"strings"
	"testing"
)

func TestAQuotaIsReadAsSpreadsheetsWriteIt(t *testing.T) {
	for s, want := range map[string]Size{
		"0": 0, "50MiB": 50 << 20, "50 mib": 50 << 20, "52428800": 50 << 20, "52.428.800": 50 << 20, "52,428,800": 50 << 20, "52 428 800": 50 << 20,
		"52428800,00": 50 << 20, "52.428.800,00": 50 << 20, "1,5GiB": 3 << 29, "1.5 GiB": 3 << 29, "1.500,5MB": 1_500_500_000, "50B": 50, "0,125GiB": 128 << 20,
		"9007199254740993": 9007199254740993, "1500.000MB": 15e8,
		"2G": 2 << 30, "50M": 50 << 20, "1,5 g": 3 << 29, "512k": 512 << 10, "1T": 1 << 40, "2GB": 2e9,
	} {
		if n, err := ParseQuota(s); err != nil || n != want {
			t.Errorf("%q is %d, %v, want %d", s, n, err, want)
		}
	}
	for s, want := range map[string]string{
		"50": "use 50MiB, or 50B", "9999": "has no unit", "0,5": "use 0.5MiB", "1.500GB": "is ambiguous", "1.500G": "is ambiguous",
		"52,428":      "is ambiguous",
		"1,09951E+12": "rounded", "5.2.4": "is ambiguous", "": "not a size", "lots": "not a size", "unlimited": "or 0 for", "-5": "not a size", "MiB": "not a size", "inf": "not a size",
		"99999999999GiB": "not a size", "50P": "not a size", "0x10": "not a size", "１２": "not a size", ".": "not a size",
	} {
		if n, err := ParseQuota(s); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is %d, %v, want %q", s, n, err, want)
		}
	}
}

func FuzzQuota(f *testing.F) {
	for _, s := range []string{"1.500,5MB", "50", "52 428 800", "1,09951E+12", "0"} {
		f.Add(s, int64(len(s))<<20)
	}
	f.Fuzz(func(t *testing.T, s string, n int64) {
		if n, err := ParseQuota(s); err == nil && n < 0 {
			t.Errorf("%q is %d", s, n)
		}
		if n < 0 {
			return
		}
		text := Size(n).Exact()
		if got, err := ParseQuota(text); err != nil || got != Size(n) {
			t.Errorf("%d is written %s and read %d, %v", n, text, got, err)
		}
		if old, err := ParseSize(text); n < 1<<53 && (err != nil || old != Size(n)) {
			t.Errorf("%d is written %s, which the previous release reads as %d, %v", n, text, old, err)
		}
	})
}
