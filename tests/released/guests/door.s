@ A firmware for the Cortex-M0. It appends each typed byte to a text in its memory, and prints "COUNT TEXT". In between it sleeps
@ until the serial port interrupts.
        .syntax unified
        .thumb
        .word   0x20001000, _start

        .global _start
        .thumb_func
_start: cpsid   i
        ldr     r4, =0x40004000         @ the UART
        ldr     r5, =0x20000000         @ the text
        ldr     r6, =0xe000e100         @ the NVIC's set-enable register
        movs    r7, #0                  @ the count
        movs    r0, #16
        str     r0, [r4, #0x10]
        movs    r0, #11
        str     r0, [r4, #8]
        movs    r0, #1
        str     r0, [r6]

wait:   movs    r0, #2
        str     r0, [r4, #0xc]
        ldr     r1, =0xe000e280         @ clear-pending
        movs    r0, #1
        str     r0, [r1]
        ldr     r0, [r4, #4]
        lsrs    r0, #2
        bcs     typed
        wfi
        b       wait
typed:  ldr     r0, [r4]
        strb    r0, [r5, r7]
        adds    r7, #1
        movs    r0, #'0'
        adds    r0, r7
        bl      print
        movs    r0, #' '
        movs    r2, #0
1:      bl      print
        ldrb    r0, [r5, r2]
        adds    r2, #1
        cmp     r2, r7
        bls     1b
        movs    r0, #'\n'
        bl      print
        b       wait

print:  ldr     r1, [r4, #4]
        lsrs    r1, #1
        bcs     print
        str     r0, [r4]
        bx      lr
