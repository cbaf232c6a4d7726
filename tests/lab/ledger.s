# A boot sector that keeps a ledger on its disk. The image is 2 MiB of data, and eight pages of 32 KiB follow it.
# The keys 0 to 7 fill that page with numbers that follow from the count of keys. After any key, the guest reads the whole disk, and
# prints "[COUNT SUM]" in hexadecimal. The sum leaves out pages that give an error. ledger.rs computes the same.
# The key z sets the count to 0x1000.
    .code16
    .set IMAGE_PAGES, 64
    .set PAGES, IMAGE_PAGES + 8
    .set BUFFER, 0x8000
    ljmp $0, $start
start:
    mov %cs, %ax
    mov %ax, %ds
    mov %ax, %ss
    mov $0x7c00, %sp
    movl $0, keys
    sti
report:
    xor %bp, %bp
    xor %edi, %edi
1:  mov $0x42, %ah
    call transfer
    jc 3f
2:  imul $33, %edi
    add (%si), %edi
    add $4, %si
    jnz 2b
3:  inc %bp
    cmp $PAGES, %bp
    jb 1b
    mov $'[', %al
    mov keys, %ebx
    call print
    mov $' ', %al
    mov %edi, %ebx
    call print
    mov $']', %al
    out %al, %dx

    mov $0, %ah
    int $0x16
    incl keys
    cmp $'z', %al
    jne 1f
    movl $0x1000, keys
1:  sub $'0', %al
    cmp $8, %al
    jae report
    movzbw %al, %bp
    add $IMAGE_PAGES, %bp
    mov $BUFFER, %si
    mov keys, %ax
1:  mov %si, (%si)
    mov %ax, 2(%si)
    add $4, %si
    jnz 1b
    mov $0x43, %ah
    call transfer
    jmp report

# Reads or writes page %bp, as %ah says, and points %si to it.
transfer:
    imul $64, %bp, %si
    mov %si, sector
    movw $64, request + 2 # an error has changed it
    mov $request, %si
    mov $0, %al
    mov $0x80, %dl
    int $0x13
    mov $BUFFER, %si
    ret

# Prints the character %al, and %ebx.
print:
    mov $0x3f8, %dx
    out %al, %dx
    mov $8, %cx
1:  shld $4, %ebx, %esi
    shl $4, %ebx
    and $15, %si
    mov digits(%si), %al
    out %al, %dx
    loop 1b
    ret

digits:  .ascii "0123456789abcdef"
request: .word 16, 64, BUFFER, 0
sector:  .quad 0
# Apart from the code, which the engine would translate again after each write.
    .set keys, 0x6000
    .org 510
    .word 0xaa55
