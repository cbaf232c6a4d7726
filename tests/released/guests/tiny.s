// An arm64 Image. It appends each typed byte to a text in sector 0 of its disk, and prints "COUNT TEXT": how many bytes it got since
// it booted, and the text as it reads it back from the disk. In between it sleeps until the serial port interrupts.
        b       start
        .long   0
        .quad   0, 1 << 20, 10, 0, 0, 0
        .ascii  "ARM\x64"
        .long   0

        .macro  put base, offset, value
        ldr     w0, =\value
        str     w0, [\base, #\offset]
        .endm

start:  ldr     x20, =0x09000000        // PL011
        ldr     x21, =0x0a001000        // the second virtio slot
        ldr     x22, =0x41000000        // descriptors; + 0x100 available, 0x200 used, 0x300 request, 0x400 sector, 0x700 count
        put     x20, 0x30, 0x301
        put     x20, 0x38, 0x50
        ldr     x1, =0x08000000         // the GIC forwards interrupt 33
        put     x1, 0x104, 2
        put     x1, 0, 1
        ldr     x1, =0x08010000
        put     x1, 4, 0xf0
        put     x1, 0, 1
        put     x21, 0x70, 3
        put     x21, 0x24, 1
        put     x21, 0x20, 1            // VIRTIO_F_VERSION_1
        put     x21, 0x70, 11
        put     x21, 0x38, 4
        put     x21, 0x80, 0x41000000
        put     x21, 0x90, 0x41000100
        put     x21, 0xa0, 0x41000200
        put     x21, 0x44, 1
        put     x21, 0x70, 15
        put     x22, 0x00, 0x41000300
        put     x22, 0x08, 16
        put     x22, 0x0c, 0x10001
        put     x22, 0x10, 0x41000400
        put     x22, 0x18, 512
        put     x22, 0x20, 0x41000600
        put     x22, 0x28, 1
        put     x22, 0x2c, 2
        put     x22, 0x700, '0'
        add     x23, x22, #0x400

wait:   ldr     w0, [x20, #0x18]
        tbz     w0, #4, typed
        wfi
        b       wait
typed:  ldr     w19, [x20]
        bl      read
        mov     x1, x23
1:      ldrb    w0, [x1], #1
        cbnz    w0, 1b
        sturb   w19, [x1, #-1]
        bl      write
        str     xzr, [x23]
        bl      read
        ldr     w0, [x22, #0x700]
        add     w0, w0, #1
        str     w0, [x22, #0x700]
        str     w0, [x20]
        mov     w0, #' '
        mov     x1, x23
1:      str     w0, [x20]
        ldrb    w0, [x1], #1
        cbnz    w0, 1b
        put     x20, 0, '\n'
        b       wait

read:   put     x22, 0x300, 0
        put     x22, 0x1c, 0x20003
        b       submit
write:  put     x22, 0x300, 1
        put     x22, 0x1c, 0x20001
submit: ldrh    w1, [x22, #0x102]
        add     w1, w1, #1
        strh    w1, [x22, #0x102]
        str     wzr, [x21, #0x50]
1:      ldrh    w0, [x22, #0x202]
        cmp     w0, w1
        b.ne    1b
        ret
