package mail

// IsASCII reports whether b contains only 7-bit bytes.
func IsASCII[T string | []byte](b T) bool {
	for i := range len(b) {
		if b[i] >= 0x80 {
			return false
		}
	}
	return true
}
