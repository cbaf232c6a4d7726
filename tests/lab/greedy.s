# A boot sector that takes memory and disk space when it is asked to. TOP is the end of its memory, and SECTORS the size of its disk.
# The key m writes to all memory above 2 MiB, d writes the whole disk, and any key counts up the ledger in the second sector. After each key,
# the guest prints "[COUNT]" in hexadecimal. The key e instead divides a number of 128 bits, prints "!", and reboots.
    .code16
    .set BUFFER, 0x8000
    .set count, BUFFER
    .set sector, 0x6008
    ljmp $0, $start
start:
    mov %cs, %ax
    mov %ax, %ds
    mov %ax, %ss
    mov $0x7c00, %sp
    movl $0x00400010, sector - 8
    movl $BUFFER, sector - 4
    movl $0, sector + 4
    movl $1, sector
    mov $0x42, %ah
    call transfer
report:
    mov $0x3f8, %dx
    mov $'[', %al
    out %al, %dx
    mov count, %ebx
    mov $8, %cx
1:  shld $4, %ebx, %esi
    shl $4, %ebx
    and $15, %si
    mov digits(%si), %al
    out %al, %dx
    loop 1b
    mov $']', %al
    out %al, %dx

    sti
    mov $0, %ah
    int $0x16
    cmp $'e', %al
    je divide
    incl count
    cmp $'m', %al
    je memory
    cmp $'d', %al
    je disk
note:
    movl $1, sector
    mov $0x43, %ah
    call transfer
    jmp report

# Each page gets another content. The delay keeps it to some 200 MiB a second.
memory:
    cli
    lgdt table
    mov %cr0, %eax
    inc %ax
    mov %eax, %cr0
    mov $8, %bx
    mov %bx, %fs
    dec %ax
    mov %eax, %cr0
    mov $0x200000, %edi
    mov count, %eax
1:  mov %edi, %fs:(%edi)
    mov %eax, %fs:4(%edi)
    mov $2000, %cx
2:  loop 2b
    add $4096, %edi
    cmp $TOP, %edi
    jb 1b
    jmp note

disk:
    movl $128, sector
1:  mov sector, %eax
    mov $BUFFER + 8, %si
2:  mov %eax, (%si)
    inc %eax
    add $4096, %si
    jnc 2b
    mov $0x43, %ah
    call transfer
    addl $64, sector
    cmpl $SECTORS, sector
    jb 1b
    jmp note

# 64-bit code, which becomes a direct block.
divide:
    cli
    movl $0x2003, 0x1000
    movl $0x3003, 0x2000
    movl $0x83, 0x3000
    mov $0x1000, %eax
    mov %eax, %cr3
    mov $0x220, %ax
    mov %eax, %cr4
    mov $0xc0000080, %ecx
    rdmsr
    or $1, %ah
    wrmsr
    lgdt table
    mov $0x80000011, %eax
    mov %eax, %cr0
    ljmp $16, $1f
    .code64
1:  mov $1, %edx
    mov $1000, %ecx
    idiv %rcx
    jmp 2f
2:  mov $0x3f8, %dx
    mov $'!', %al
    out %al, %dx
    mov $0xcf9, %dx
    mov $6, %al
    out %al, %dx
    hlt
    .code16

# Reads or writes 32 KiB, as %ah says.
transfer:
    mov $sector - 8, %si
    mov $0, %al
    mov $0x80, %dl
    int $0x13
    ret

digits: .ascii "0123456789abcdef"
table:  .word 23
        .long table
        .word 0
        .quad 0x00cf92000000ffff, 0x00af9a000000ffff
    .org 510
    .word 0xaa55
