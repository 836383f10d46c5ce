// Package vba extracts VBA macro source code from the compressed streams of an Office project. [ParseModules] lists
// each [Module] of a project, [ExtractSource] decompresses its source, and [Lines] splits the source into [Line]
// values.
//
// The format is [MS-OVBA], learn.microsoft.com/en-us/openspecs/office_file_formats/ms-ovba.
package vba

import (
	"bytes"
	"encoding/binary"
	"errors"
)

// Decompression errors. They are returned together with the text decompressed so far.
var (
	ErrDamaged = errors.New("corrupt compressed source")
	ErrTooLong = errors.New("the source is too long")
)

// chunkSize is the maximum decompressed size of a chunk.
const chunkSize = 4096

// Decompress decompresses a compressed container ([MS-OVBA] 2.4.1). It returns ErrTooLong if the output exceeds
// limit bytes.
func Decompress(compressed []byte, limit int) (out []byte, err error) {
	if len(compressed) == 0 || compressed[0] != 1 {
		return nil, ErrDamaged
	}
	rest := compressed[1:]
	for len(rest) > 0 {
		if isAllZero(rest) { // some applications append zero padding
			return out, nil
		}
		if len(rest) < 2 {
			return out, ErrDamaged
		}
		header := binary.LittleEndian.Uint16(rest)
		size := int(header&0xFFF) + 3
		if header>>12&7 != 3 {
			return out, ErrDamaged
		}
		truncated := size > len(rest)
		chunk := rest[2:min(size, len(rest))]
		if header&0x8000 == 0 {
			out = append(out, chunk...)
		} else if out, err = decompressChunk(out, chunk); err != nil {
			return out, err
		}
		if truncated {
			return out, ErrDamaged
		}
		if len(out) > limit {
			return out[:limit], ErrTooLong
		}
		rest = rest[size:]
	}
	return out, nil
}

func isAllZero(b []byte) bool { return len(bytes.TrimLeft(b, "\x00")) == 0 }

// decompressChunk appends the decompressed chunk to out. Copy tokens may refer only to output of the same chunk.
func decompressChunk(out, chunk []byte) ([]byte, error) {
	start := len(out)
	for len(chunk) > 0 {
		flags := chunk[0]
		chunk = chunk[1:]
		for bit := 0; bit < 8 && len(chunk) > 0; bit++ {
			if flags>>bit&1 == 0 {
				out = append(out, chunk[0])
				chunk = chunk[1:]
			} else {
				if len(chunk) < 2 {
					return out, ErrDamaged
				}
				distance, length := decodeCopyToken(binary.LittleEndian.Uint16(chunk), len(out)-start)
				chunk = chunk[2:]
				if distance > len(out)-start {
					return out, ErrDamaged
				}
				for range length { // copy byte by byte, because the ranges may overlap
					out = append(out, out[len(out)-distance])
				}
			}
			if len(out)-start > chunkSize {
				return out[:start+chunkSize], ErrDamaged
			}
		}
	}
	return out, nil
}

// decodeCopyToken returns the distance and length of a match. How the token's bits are divided between them depends
// on written, the chunk's output size so far ([MS-OVBA] 2.4.1.3.19.1).
func decodeCopyToken(token uint16, written int) (distance, length int) {
	bits := 4
	for 1<<bits < written {
		bits++
	}
	return int(token>>(16-bits)) + 1, int(token&(1<<(16-bits)-1)) + 3
}
