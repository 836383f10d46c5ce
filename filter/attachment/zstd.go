package attachment

import (
	"bytes"
	"errors"
	"io"
	"math/bits"

	"github.com/klauspost/compress/zstd"
)

// This file splits Zstandard data into frames, and bounds the size of each before it is decompressed. The window
// then never needs to be larger than the content. Section numbers refer to RFC 8878.

const (
	zstdMagic        = "\x28\xB5\x2F\xFD"
	maxZstdBlockSize = 128 << 10 // decompressed bytes (3.1.1.2.4)
)

// isZstd reports whether f starts with a Zstandard frame.
func isZstd(f *file) bool { return startsZstdFrame(f.head) }

// startsZstdFrame reports whether data starts with a frame, or with a skippable frame (3.1.2) as pzstd writes.
func startsZstdFrame(data []byte) bool {
	return bytes.HasPrefix(data, []byte(zstdMagic)) || len(data) >= 4 && data[0]&0xF0 == 0x50 && string(data[1:4]) == "\x2A\x4D\x18"
}

// inspectZstd inspects the content of a Zstandard file.
func (ins *Inspector) inspectZstd(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	size, trailer := ins.measureZstd(data)
	if err := ins.addDeclaredSize(size); err != nil {
		return err
	}
	r := &zstdReader{rest: data[:len(data)-len(trailer)]}
	if err := ins.inspectNested(f, unpackedName(f.name()), size, r); err != nil {
		return err
	}
	if size < 0 { // only decompression reveals a bomb
		if err := asLimitError(ins.discard(r)); err != nil {
			return err
		}
	}
	if err := skipTrailer(bytes.NewReader(trailer)); err != io.EOF {
		return err
	}
	return nil
}

// measureZstd returns the total size that the frames declare, or -1 if any declares none, and the data that follows
// the last frame.
func (ins *Inspector) measureZstd(data []byte) (size int64, trailer []byte) {
	for startsZstdFrame(data) {
		frame, err := readZstdFrame(data)
		if err != nil {
			return -1, nil // zstdReader returns the same error
		}
		switch data = data[len(frame.data):]; {
		case frame.Skippable:
		case !frame.HasFCS || size < 0:
			size = -1
		default:
			size += int64(min(frame.FrameContentSize, uint64(ins.limits.Bytes)+1))
		}
	}
	return size, data
}

// zstdFrame is an independently compressed part of a Zstandard file.
type zstdFrame struct {
	zstd.Header
	data    []byte // the whole frame, or as much as a truncated file has
	maxSize uint64 // upper bound on the decompressed size

	truncated bool
	lastBlock int // offset of the last block that data has all or part of
}

// readZstdFrame parses the frame at the start of data without decompressing it.
func readZstdFrame(data []byte) (frame zstdFrame, err error) {
	if err := frame.Decode(data); err != nil {
		return frame, err
	}
	end := int64(frame.HeaderSize) + int64(frame.SkippableSize)
	for last := frame.Skippable; !last; {
		if end+3 > int64(len(data)) {
			end += 3
			break
		}
		frame.lastBlock = int(end)
		header := int64(data[end]) | int64(data[end+1])<<8 | int64(data[end+2])<<16 // 3.1.1.2
		length, size := header>>3, header>>3
		switch header >> 1 & 3 {
		case 1: // one repeated byte
			length = 1
		case 2: // compressed
			size = maxZstdBlockSize
		}
		last, end = header&1 != 0, end+3+length
		frame.maxSize += uint64(size)
	}
	if frame.HasCheckSum {
		end += 4
	}
	frame.data, frame.truncated = data[:min(end, int64(len(data)))], end > int64(len(data))
	return frame, nil
}

// open returns the frame's data, with the window reduced to what the content can need. When zstd compresses a
// stream, it declares a window of up to 2 GiB for any content.
func (f *zstdFrame) open() io.Reader {
	const descriptorOffset, minWindowLog = 5, 10 // 3.1.1.1.2
	windowLog := bits.Len64(max(f.maxSize, maxZstdBlockSize) - 1)
	if f.truncated {
		if !f.SingleSegment {
			windowLog = min(windowLog, bits.Len64(f.WindowSize-1))
		}
		head := append([]byte(zstdMagic), 0, byte(windowLog-minWindowLog)<<3) // no size and no checksum
		return io.MultiReader(bytes.NewReader(head), bytes.NewReader(f.data[f.HeaderSize:f.lastBlock]), bytes.NewReader(f.finalBlock()))
	}
	if f.SingleSegment || f.WindowSize <= 1<<windowLog {
		return bytes.NewReader(f.data)
	}
	head := append(bytes.Clone(f.data[:descriptorOffset]), byte(windowLog-minWindowLog)<<3)
	return io.MultiReader(bytes.NewReader(head), bytes.NewReader(f.data[len(head):]))
}

// finalBlock returns the last block of a truncated frame, rewritten to complete the frame. The library would discard
// the start of an uncompressed block, which an archiver extracts. A compressed block is decoded from its end, so
// nothing can be extracted from its start.
func (f *zstdFrame) finalBlock() []byte {
	block := f.data[f.lastBlock:]
	kind, size, content := int(block[0])>>1&3, (int(block[0])|int(block[1])<<8|int(block[2])<<16)>>3, block[3:]
	switch {
	case kind == 1 && len(content) > 0: // one repeated byte
		content = content[:1]
	case kind != 1 && len(content) >= size:
		content = content[:size]
	case kind == 0:
		size = len(content)
	default:
		kind, size, content = 0, 0, nil
	}
	header := size<<3 | kind<<1 | 1
	return append([]byte{byte(header), byte(header >> 8), byte(header >> 16)}, content...)
}

// zstdReader decompresses Zstandard frames in order.
type zstdReader struct {
	rest      []byte        // the frames that have not been started
	decoder   *zstd.Decoder // starts no goroutines, so it need not be closed
	inFrame   bool
	truncated bool // the last frame that was started is incomplete
}

func (z *zstdReader) Read(b []byte) (int, error) {
	for {
		if !z.inFrame {
			if err := z.nextFrame(); err != nil {
				return 0, err
			}
		}
		n, err := readAheadReader{z.decoder}.Read(b)
		switch {
		case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
			return n, errDictionaryTooLarge
		case errors.Is(err, zstd.ErrUnknownDictionary):
			return n, unreadableError("it requires a separate Zstandard dictionary")
		case err != io.EOF:
			return n, err
		}
		if z.inFrame = false; n > 0 {
			return n, nil
		}
	}
}

// nextFrame starts the next frame that has content, or returns io.EOF if there is none.
func (z *zstdReader) nextFrame() error {
	for len(z.rest) > 0 {
		frame, err := readZstdFrame(z.rest)
		if err != nil {
			return err
		}
		z.rest, z.truncated = z.rest[len(frame.data):], frame.truncated
		if frame.Skippable || frame.maxSize == 0 {
			continue
		}
		if z.decoder == nil {
			z.decoder, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
				zstd.WithDecoderMaxWindow(maxDictionary), zstd.WithDecoderMaxMemory(maxDictionary))
			if err != nil {
				return err
			}
		}
		z.inFrame = true
		return z.decoder.Reset(frame.open())
	}
	if z.truncated {
		return io.ErrUnexpectedEOF
	}
	return io.EOF
}
