package inspect

import "math/big"

// epochCensus finds the epochs in which a producer ID has more than one transaction. It takes two bits for an epoch,
// because with transaction version 2, each transaction has its own.
type epochCensus map[int64]*producerEpochs

// producerEpochs has two sets of bits.
type producerEpochs struct{ seen, repeated big.Int }

func (c epochCensus) add(producerID int64, epoch int16) {
	p := c[producerID]
	if p == nil {
		p = new(producerEpochs)
		c[producerID] = p
	}
	bit := int(uint16(epoch))
	p.repeated.SetBit(&p.repeated, bit, p.seen.Bit(bit))
	p.seen.SetBit(&p.seen, bit, 1)
}

// repeated takes an epoch that has been added.
func (c epochCensus) repeated(producerID int64, epoch int16) bool {
	return c[producerID].repeated.Bit(int(uint16(epoch))) == 1
}
